//! A terminal chat. It broadcasts each input line, and prints messages and membership changes.

use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).ok_or("usage: chat NAME")?;
    let member = coterie::join("127.0.0.1:0").tag("name", &name).await?;
    let mut messages = member.messages();
    let mut changes = member.changes();
    println!("members online: {}", member.view().len());
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            line = lines.next_line() => match line? {
                Some(line) => member.broadcast(format!("{name}: {line}")).await?,
                None => break,
            },
            Some(delivery) = messages.next() => {
                // Any member can send any bytes, and a terminal acts on control characters.
                println!("{}", String::from_utf8_lossy(&delivery.content).replace(char::is_control, "?"));
            }
            Some(change) = changes.next() => println!("{change}"),
        }
    }
    member.leave().await;
    Ok(())
}
