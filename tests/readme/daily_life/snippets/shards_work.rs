async fn work(zk: &Supervisor, part: Part) {
    let steps = async {
        while !part.is_recalled() {
            let timed = async { timeout(Duration::from_secs(10), step(zk, &part)).await? };
            let caught = AssertUnwindSafe(timed).catch_unwind();
            if let Err(error) = caught.await.unwrap_or(Err("panic".into())) {
                eprintln!("shard {} will repeat its step: {error}", part.name());
            }
            // Pauses for a minute, or until the part is recalled.
            _ = timeout(Duration::from_secs(60), part.recalled()).await;
        }
    };
    if let Err(error) = part.guard().run(steps).await {
        eprintln!("a shard is lost: {error}");
    }
}

async fn step(zk: &Supervisor, part: &Part) -> Result<(), Box<dyn Error + Send + Sync>> {
    let checkpoint = format!("/checkpoints/{}", part.name());
    zk.client().ensure_path(&checkpoint, Parents::Persistent).await?;
    let (saved, stat) = zk.client().get_data(&checkpoint).await?;
    let batch = if saved.is_empty() { 0 } else { u64::from_be_bytes(saved[..].try_into()?) };
    println!("consuming shard {}, batch {batch}", part.name());
    part.guard().client().set_data(&checkpoint, (batch + 1).to_be_bytes(), stat.version).await?;
    Ok(())
}
