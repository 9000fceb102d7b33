//! Limits that are larger than the numbers in which a server reads them.

use znode::{CreateMode, Quota, Version};
use znode_tests::support::soon;

use super::connect;

/// A server before 3.7 exits at the first write below a quota that it cannot parse.
#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn server_accepts_writes_below_a_huge_quota() {
    let none = Quota::default();
    let huge = Some(u64::MAX);
    let largest_count = Some(i32::MAX.unsigned_abs().into());

    for (given, stored) in [
        (Quota { count: Some(3_000_000_000), ..none }, Quota { count: largest_count, ..none }),
        (Quota { count: huge, ..none }, none),
        (Quota { bytes: huge, ..none }, none),
        (Quota { count_hard: huge, bytes_hard: huge, ..none }, none),
    ] {
        let client = connect().await;
        soon(client.set_quota("/", &given)).await.unwrap();
        soon(client.create("/item", "data", CreateMode::Persistent)).await.unwrap();
        soon(client.set_data("/item", "more data", Version::ANY)).await.unwrap();

        let (quota, usage) = soon(client.quota("/")).await.unwrap().unwrap();
        assert_eq!((quota, usage.count), (stored, 2), "{given:?}");
        soon(client.delete_quota("/")).await.unwrap();
    }
}
