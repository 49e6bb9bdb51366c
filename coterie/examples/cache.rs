//! An in-memory file cache. A member that writes a file broadcasts its name, and the others evict their copy.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = PathBuf::from(std::env::args().nth(1).ok_or("usage: cache DIRECTORY")?);
    let member = coterie::join("127.0.0.1:0").await?;
    println!("commands: get NAME, set NAME VALUE");
    let mut messages = member.messages();
    let mut cache = BTreeMap::new();
    let mut id = member.id();
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            // Apply pending invalidations before serving the next command.
            biased;
            Some(delivery) = messages.next() => {
                cache.remove(&*String::from_utf8_lossy(&delivery.content));
                if delivery.missed > 0 {
                    cache.clear();
                }
            }
            line = lines.next_line() => {
                let Some(line) = line? else { break };
                // A member that was removed, or has rejoined with a new ID, may have missed invalidations.
                if member.id() != id || id.is_none() {
                    cache.clear();
                    id = member.id();
                }
                match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
                    ["get", name] if cache.contains_key(name) => println!("{} (cached)", cache[name]),
                    ["get", name] => {
                        let value = std::fs::read_to_string(directory.join(name))?;
                        println!("{value} (read)");
                        cache.insert(name.to_owned(), value);
                    }
                    ["set", name, value] => {
                        std::fs::write(directory.join(name), value)?;
                        cache.remove(name);
                        member.broadcast(name.to_owned()).await?;
                        println!("{value} (written)");
                    }
                    _ => println!("commands: get NAME, set NAME VALUE"),
                }
            }
        }
    }
    Ok(())
}
