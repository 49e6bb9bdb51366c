//! Shards. Each copy prints the shards that it gains and loses, and a death moves only the dead member's shards.
//!
//! A copy that restarts under the same name gets the same shards back.

use coterie::{ShardEvent, Shards};

const KEYS: [&str; 8] = ["apple", "pear", "plum", "cherry", "quince", "fig", "grape", "lemon"];

#[tokio::main]
async fn main() -> Result<(), coterie::Error> {
    // A member with an empty name is identified by its address.
    let name = std::env::args().nth(1).unwrap_or_default();
    let member = coterie::join("127.0.0.1:0").tag("role", "ring").tag("name", name).await?;
    let shards = Shards::new(16)?.tag("role", "ring");
    let mut events = member.shards(&shards);
    while let Some(event) = events.next().await {
        match event {
            // The previous owner may still be running, so send the token with every request to a store.
            ShardEvent::Gained { shard, token } => {
                let keys: Vec<&str> = KEYS.into_iter().filter(|key| shards.shard_of(key) == shard).collect();
                println!("gained shard {shard} with token {token}, keys {keys:?}");
            }
            ShardEvent::Lost { shard, token } => println!("lost shard {shard} with token {token}"),
        }
    }
    Ok(())
}
