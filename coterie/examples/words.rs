//! A key-value server that joins a cluster and lists the other servers. It is `words_alone.rs` plus three lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let own = listener.local_addr()?.to_string();
    println!("listening on {own}");
    let member = coterie::join("127.0.0.1:0").tag("endpoint", &own).await?;
    let words = Arc::new(Mutex::new(BTreeMap::new()));
    loop {
        let (mut stream, _) = listener.accept().await?;
        let words = Arc::clone(&words);
        let member = member.clone();
        tokio::spawn(async move {
            let (reader, mut writer) = stream.split();
            let mut lines = BufReader::new(reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let mut words = words.lock().await;
                let answer = match line.split(' ').collect::<Vec<_>>()[..] {
                    ["set", key, word] => words.insert(key.to_owned(), word.to_owned()).unwrap_or_default(),
                    ["servers"] => member.view().to_string(),
                    ["get", key] => words.get(key).cloned().unwrap_or_default(),
                    _ => "commands: set KEY VALUE, get KEY".to_owned(),
                };
                drop(words);
                if writer.write_all(format!("{answer}\n").as_bytes()).await.is_err() {
                    break;
                }
            }
        });
    }
}
