fn shard_of(key: &str) -> u32 {
    // FNV-1a. Unlike `DefaultHasher`, it is the same in each build.
    key.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) % SHARDS
}

async fn routes(zk: &Supervisor) -> Result<Cache, RecipeError> {
    // Locks never compress their nodes.
    Cache::supervised_tree(&zk.without_compression(), "/shards/locks").start().await
}

/// Returns the address of the instance that holds the key's shard.
fn route(routes: &Cache, key: &str) -> Option<String> {
    let lock = format!("/shards/locks/{}/", shard_of(key));
    let contenders = routes.nodes().into_iter().filter(|node| node.path.starts_with(&lock));
    // `czxid` is the number of the transaction that has created the node.
    let holder = contenders.min_by_key(|node| node.stat.czxid)?;
    Some(String::from_utf8_lossy(&holder.data).into_owned())
}
