//! A member that uses Coterie's library with its default options.

use std::path::PathBuf;

use crate::broadcast::driver::Driver;

pub(super) async fn run(seed_list: PathBuf, token_file: Option<PathBuf>) -> Result<(), coterie::Error> {
    let mut join = coterie::join("127.0.0.1:0").seed_list(seed_list);
    if let Some(file) = token_file {
        join = join.token_file(file);
    }
    let member = join.await?;
    let mut messages = member.messages();
    let (driver, mut numbers) = Driver::start();
    let receiver = driver.clone();
    tokio::spawn(async move {
        while let Some(item) = messages.next_or_missed().await {
            match item {
                Ok(delivery) => receiver.record_delivery(&delivery.content),
                Err(_) => receiver.record_notice(),
            }
        }
    });
    while let Some(number) = numbers.recv().await {
        member.broadcast(driver.create_payload(number)).await?;
    }
    Ok(())
}
