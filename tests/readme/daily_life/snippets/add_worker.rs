use znode::{CreateMode, ErrorKind};

#[derive(Default, serde::Serialize, serde::Deserialize)]
#[serde(default)] // for fields that an older version has not written
struct Limits {
    workers: u32,
}

async fn add_worker(client: &znode::Client) -> Result<(), znode::Error> {
    let typed = client.typed::<Limits>();
    match typed.create("/limits", &Limits::default(), CreateMode::Persistent).await {
        Err(error) if error.kind() != ErrorKind::NodeExists => Err(error),
        _ => typed.update("/limits", |limits| limits.workers += 1).await.map(drop),
    }
}
