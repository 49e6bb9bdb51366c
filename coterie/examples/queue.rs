//! Workers that share six queues through a shard group. Each file in `DIRECTORY/0` to `DIRECTORY/5` is an item. The
//! shard's owner runs `COMMAND FILE` on one item after another, and deletes the file after a success.
//!
//! On SIGTERM a worker finishes its current items and leaves, so a rolling restart repeats no item. A crash can repeat one.

use std::path::Path;
use std::time::Duration;

use coterie::Shard;

/// Processes the item with the lowest name. Returns `false` if the queue is empty or the command has failed.
async fn process_one(queue: &Path, command: &[String]) -> std::io::Result<bool> {
    let Some(item) = std::fs::read_dir(queue)?.flatten().map(|it| it.path()).min() else { return Ok(false) };
    let mut child = tokio::process::Command::new(&command[0]);
    let is_done = child.args(&command[1..]).arg(&item).kill_on_drop(true).status().await?.success();
    if is_done { std::fs::remove_file(item).map(|()| true) } else { Ok(false) }
}

/// Works on a shard until it must move. Returning drops the shard, which releases it to its next owner.
async fn serve(shard: Shard, directory: String, command: Vec<String>) {
    let queue = Path::new(&directory).join(shard.index().to_string());
    let work = async {
        while !shard.is_release_requested() {
            let result = process_one(&queue, &command).await;
            if !result.inspect_err(|error| eprintln!("{}: {error}", queue.display())).unwrap_or(false) {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    };
    let lost = async {
        shard.release_requested().await;
        println!("releasing shard {}", shard.index());
        shard.lost().await
    };
    // A request lets the current item finish. A loss aborts it.
    tokio::select! { () = work => {}, reason = lost => println!("lost shard {}: {reason}", shard.index()) }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, _, ..] = &arguments[..] else { return Err("usage: queue DIRECTORY COMMAND...".into()) };
    let member = coterie::join("127.0.0.1:0").await?;
    let mut shards = member.shard_group("queues", 6).join().await?;
    #[cfg(unix)]
    let mut stop = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut stop = tokio::signal::windows::ctrl_c()?;
    while let Some(shard) = tokio::select! { shard = shards.next() => shard, _ = stop.recv() => None } {
        println!("owning shard {} with token {}", shard.index(), shard.token());
        tokio::spawn(serve(shard, directory.clone(), arguments[1..].to_vec()));
    }
    member.leave().await; // Requests the release of every shard, and waits for it.
    Ok(())
}
