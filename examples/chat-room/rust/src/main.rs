//! A chat client: it sends each line you type and prints other users' messages.

use std::{env, error::Error, process};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};
use serde_json::{json, Value};
use tokio::io::{stdin, AsyncBufReadExt, BufReader};

const ROOM: &str = "chat-room";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let Some(user) = env::args().nth(1) else {
        eprintln!("usage: cargo run NAME");
        process::exit(1);
    };
    let server = env::var("BOOTSTRAP_SERVERS").unwrap_or("127.0.0.1:19092".into());
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server);

    let admin: AdminClient<DefaultClientContext> = config.create()?;
    let topic = NewTopic::new(ROOM, 1, TopicReplication::Fixed(-1));
    match admin.create_topics([&topic], &AdminOptions::new()).await?.remove(0) {
        Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
        Err((_, error)) => return Err(error.into()),
    }

    let producer: FutureProducer = config.create()?;
    let consumer: StreamConsumer = config
        .set("group.id", format!("chat-{user}")) // one group per user, so each has their own offset
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false")
        .set("session.timeout.ms", "6000")
        .create()?;
    consumer.subscribe(&[ROOM])?;

    println!("You are in the room, {user}. Type a line to send it, or Ctrl-D to quit.");
    tokio::select! {
        _ = talk(&producer, &user) => {}
        _ = listen(&consumer, &user) => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    drop(consumer); // leaves the group
    process::exit(0) // do not wait for the pending read from stdin
}

async fn talk(producer: &FutureProducer, user: &str) {
    let mut lines = BufReader::new(stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let message = json!({ "user": user, "message": line }).to_string();
        let record = FutureRecord::<(), _>::to(ROOM).payload(&message);
        if let Err((error, _)) = producer.send(record, None).await {
            eprintln!("{error}");
        }
    }
}

async fn listen(consumer: &StreamConsumer, user: &str) {
    loop {
        let read = consumer.recv().await.and_then(|record| {
            show(record.payload().unwrap_or_default(), user);
            consumer.commit_message(&record, CommitMode::Sync)
        });
        if let Err(error) = read {
            eprintln!("{error}"); // the client retries automatically
        }
    }
}

fn show(value: &[u8], user: &str) {
    let message: Value = serde_json::from_slice(value).unwrap_or_default();
    if let (Some(from), Some(text)) = (message["user"].as_str(), message["message"].as_str()) {
        if from != user {
            println!("{from}: {text}");
        }
    }
}
