//! An in-memory file cache. A member that writes a file broadcasts its name, and the others evict their copy.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = PathBuf::from(std::env::args().nth(1).ok_or("usage: cache DIRECTORY")?);
    let member = coterie::join("127.0.0.1:0").await?;
    let (mut messages, mut changes) = (member.messages(), member.changes());
    println!("commands: get NAME, set NAME VALUE");
    let mut cache = BTreeMap::new();
    let mut expiry = tokio::time::interval(Duration::from_secs(120));
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            biased; // Apply pending invalidations before serving the next command.
            Some(received) = messages.next_or_missed() => match received {
                Ok(delivery) => drop(cache.remove(&*String::from_utf8_lossy(&delivery.content))),
                Err(_missed) => cache.clear(),
            },
            // A member that has departed or rejoined may have written a file without sending its name.
            Some(_) = changes.next() => cache.clear(),
            // While a partition lasts, neither messages nor notices cross it.
            _ = expiry.tick() => cache.clear(),
            line = lines.next_line() => {
                let Some(line) = line? else { break };
                match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
                    // A member without an ID is rejoining, and receives no invalidations.
                    ["get", name] if member.id().is_some() && cache.contains_key(name) => {
                        println!("{} (cached)", cache[name]);
                    }
                    ["get", name] => {
                        let value = std::fs::read_to_string(directory.join(name))?;
                        println!("{value} (read)");
                        cache.insert(name.to_owned(), value);
                    }
                    ["set", name, value] => {
                        std::fs::write(directory.join(name), value)?;
                        cache.remove(name);
                        match member.broadcast(name.to_owned()).await {
                            // After `Away`, this member's rejoin clears the other caches.
                            Ok(()) | Err(coterie::Error::Away) => println!("{value} (written)"),
                            Err(error) => return Err(error.into()),
                        }
                    }
                    _ => println!("commands: get NAME, set NAME VALUE"),
                }
            }
        }
    }
    member.leave().await; // Sends the remaining invalidations first.
    Ok(())
}
