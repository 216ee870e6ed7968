//! Drives rdkafka (librdkafka) for test/conformance, which defines the commands.

use std::error::Error;
use std::fs;
use std::io::{self, BufRead};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_executor::block_on;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::error::RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};
use rdkafka::message::{DeliveryResult, Header, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

type Response = Result<Vec<String>, Box<dyn Error>>;

const FLUSH_EVERY: usize = 100;
const SEND_BATCH: &str = "4";
const TIMEOUT: Duration = Duration::from_secs(60);

struct Client {
    broker: String,
    admin: AdminClient<DefaultClientContext>,
    consumer: BaseConsumer,
    member: Option<BaseConsumer>, // of a consumer group
}

fn main() {
    let broker = std::env::args().nth(1).expect("HOST:PORT");
    let admin = config(&broker, &[]).create().expect("an admin client");
    let consumer = read_config(&broker).create().expect("a consumer");
    let mut client = Client { broker, admin, consumer, member: None };
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        let words: Vec<&str> = line.split(' ').collect();
        match client.handle(&words) {
            None => println!("unsupported"),
            Some(Ok(lines)) => {
                lines.iter().for_each(|line| println!("{line}"));
                println!("ok");
            }
            Some(Err(error)) => println!("error {}", error.to_string().replace('\n', " ")),
        }
    }
}

fn version() -> Response {
    let (_, locked) = include_str!("../Cargo.lock").split_once("name = \"rdkafka\"\nversion = \"").ok_or("rdkafka is not locked")?;
    let (version, _) = locked.split_once('"').ok_or("the lock file ends too soon")?;
    Ok(vec![format!("{version} with librdkafka {}", rdkafka::util::get_rdkafka_version().1)])
}

fn config(broker: &str, more: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker);
    more.iter().for_each(|(name, value)| {
        config.set(*name, *value);
    });
    config
}

/// read_config returns the settings of the commands read and drain.
fn read_config(broker: &str) -> ClientConfig {
    let mut config = config(broker, &[("group.id", "unused")]);
    if let Ok(isolation) = std::env::var("READ_ISOLATION") {
        config.set("isolation.level", isolation).set("fetch.wait.max.ms", "25");
    }
    config
}

fn format_record(record: &impl Message) -> String {
    let value = String::from_utf8_lossy(record.payload().unwrap_or_default());
    format!("{} {} {value}", record.offset(), record.timestamp().to_millis().unwrap_or(-1))
}

/// Deliveries keeps the offset or error of each record of a producer.
#[derive(Default)]
struct Deliveries(Mutex<Vec<Result<String, String>>>);

impl Deliveries {
    /// offsets returns all offsets, or the first error.
    fn offsets(&self) -> Response {
        Ok(self.0.lock().unwrap().drain(..).collect::<Result<_, _>>()?)
    }
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();
    fn delivery(&self, result: &DeliveryResult<'_>, _: ()) {
        let report = result.as_ref().map(|record| record.offset().to_string()).map_err(|(error, _)| error.to_string());
        self.0.lock().unwrap().push(report);
    }
}

fn partition(topic: &str, partition: &str, offset: Offset) -> Result<TopicPartitionList, Box<dyn Error>> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition.parse()?, offset)?;
    Ok(list)
}

/// checked returns the error of an admin request for a single resource.
fn checked<T, E: std::fmt::Debug>(results: Vec<Result<T, E>>) -> Response {
    results.into_iter().find_map(Result::err).map_or(Ok(vec![]), |error| Err(format!("{error:?}").into()))
}

impl Client {
    fn handle(&mut self, words: &[&str]) -> Option<Response> {
        let options = AdminOptions::new();
        Some(match *words {
            ["version"] => version(),
            ["create", topic, partitions] => self.create(topic, partitions),
            ["produce", topic, partition, codec, path] => self.produce(topic, partition, codec, path),
            ["send", topic, partition, codec, path, mode] => self.send(topic, partition, codec, path, mode),
            ["read", topic, partition, offset, count] => self.read(topic, partition, offset, count),
            ["drain", topic, partition, offset] => self.drain(topic, partition, offset),
            ["offset", topic, partition, at] => self.offset(topic, partition, at),
            ["join", group, topic] => self.join(group, topic),
            ["poll"] => self.poll(),
            ["commit"] => self.commit(),
            ["leave"] => {
                self.member = None; // which closes it
                Ok(vec![])
            }
            ["deletegroup", group] => block_on(self.admin.delete_groups(&[group], &options)).map_err(Into::into).and_then(checked),
            ["describe", topic] => self.describe(topic),
            ["setting", topic, name] => self.setting(topic, name),
            ["set", topic, name, value] => {
                let change = AlterConfig::new(ResourceSpecifier::Topic(topic)).set(name, value);
                block_on(self.admin.alter_configs(&[change], &options)).map_err(Into::into).and_then(checked)
            }
            ["grow", topic, partitions] => self.grow(topic, partitions),
            ["trim", topic, partition, before] => self.trim(topic, partition, before),
            ["delete", topic] => block_on(self.admin.delete_topics(&[topic], &options)).map_err(Into::into).and_then(checked),
            ["transact", topic, id] => self.transact(topic, id),
            _ => return None,
        })
    }

    fn create(&self, topic: &str, partitions: &str) -> Response {
        let topic = NewTopic::new(topic, partitions.parse()?, TopicReplication::Fixed(-1));
        checked(block_on(self.admin.create_topics(&[topic], &AdminOptions::new()))?)
    }

    /// By default librdkafka waits up to 10 s before it reconnects.
    fn produce(&self, topic: &str, partition: &str, codec: &str, path: &str) -> Response {
        let settings = [("enable.idempotence", "true"), ("compression.type", codec), ("reconnect.backoff.max.ms", "500")];
        let producer: BaseProducer<Deliveries> = config(&self.broker, &settings).create_with_context(Deliveries::default())?;
        for some in fs::read_to_string(path)?.lines().collect::<Vec<_>>().chunks(FLUSH_EVERY) {
            for value in some {
                let record = BaseRecord::<(), str>::to(topic).partition(partition.parse()?).payload(value);
                producer.send(record).map_err(|(error, _)| error)?;
            }
            producer.flush(TIMEOUT)?;
        }
        producer.context().offsets().map(|_| vec![])
    }

    fn send(&self, topic: &str, partition: &str, codec: &str, path: &str, mode: &str) -> Response {
        let idempotent = (mode == "idempotent").to_string();
        let settings = [("enable.idempotence", &*idempotent), ("compression.type", codec), ("linger.ms", "60000"),
            ("batch.num.messages", SEND_BATCH)];
        let producer: BaseProducer<Deliveries> = config(&self.broker, &settings).create_with_context(Deliveries::default())?;
        for line in fs::read_to_string(path)?.lines() {
            let (key, value) = line.split_once(':').ok_or("a line has no key")?;
            let headers = OwnedHeaders::new().insert(Header { key: "idempotency-key", value: Some(key) });
            let record = BaseRecord::to(topic).partition(partition.parse()?).key(key).payload(value).headers(headers);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        producer.flush(TIMEOUT)?;
        producer.context().offsets()
    }

    fn read(&self, topic: &str, at: &str, from: &str, count: &str) -> Response {
        self.consumer.assign(&partition(topic, at, Offset::Offset(from.parse()?))?)?;
        let mut records = vec![];
        while records.len() < count.parse()? {
            // A poll also returns on internal client events. test/conformance enforces the timeout.
            // A connection that the proxy closed earlier is reported here, and librdkafka reconnects.
            let record = match self.consumer.poll(TIMEOUT) {
                None | Some(Err(KafkaError::MessageConsumption(AllBrokersDown | BrokerTransportFailure))) => continue,
                Some(record) => record?,
            };
            records.push(format_record(&record));
        }
        Ok(records)
    }

    fn drain(&self, topic: &str, at: &str, from: &str) -> Response {
        let consumer: BaseConsumer = read_config(&self.broker).set("enable.partition.eof", "true").set("enable.auto.commit", "false").create()?;
        consumer.assign(&partition(topic, at, Offset::Offset(from.parse()?))?)?;
        let mut records = vec![];
        loop {
            match consumer.poll(TIMEOUT) {
                None => continue,
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                Some(record) => records.push(format_record(&record?)),
            }
        }
        records.push(consumer.position()?.elements()[0].offset().to_raw().unwrap_or(-1).to_string());
        Ok(records)
    }

    fn offset(&self, topic: &str, at: &str, when: &str) -> Response {
        let (low, high) = self.consumer.fetch_watermarks(topic, at.parse()?, TIMEOUT)?;
        Ok(vec![match when {
            "earliest" => low.to_string(),
            "latest" => high.to_string(),
            _ => {
                let times = partition(topic, at, Offset::Offset(when.parse()?))?;
                let found = self.consumer.offsets_for_times(times, TIMEOUT)?;
                found.elements()[0].offset().to_raw().unwrap_or(-1).to_string()
            }
        }])
    }

    fn join(&mut self, group: &str, topic: &str) -> Response {
        let settings = [("group.id", group), ("auto.offset.reset", "earliest"), ("enable.auto.commit", "false"),
            ("session.timeout.ms", "6000"), ("heartbeat.interval.ms", "1000")];
        let member: BaseConsumer = config(&self.broker, &settings).create()?;
        member.subscribe(&[topic])?;
        self.member = Some(member);
        Ok(vec![])
    }

    /// poll waits for the first record and then takes only those that follow immediately.
    fn poll(&self) -> Response {
        let member = self.member.as_ref().ok_or("no member")?;
        let mut records = vec![];
        let mut until = Instant::now() + Duration::from_secs(1);
        while records.len() < 500 && Instant::now() < until {
            if let Some(record) = member.poll(until - Instant::now()) {
                let record = record?;
                let value = String::from_utf8_lossy(record.payload().unwrap_or_default());
                records.push(format!("{} {} {value}", record.partition(), record.offset()));
                until = Instant::now() + Duration::from_millis(50);
            }
        }
        Ok(records)
    }

    fn commit(&self) -> Response {
        let member = self.member.as_ref().ok_or("no member")?;
        if member.position()?.elements().iter().any(|p| matches!(p.offset(), Offset::Offset(_))) {
            member.commit_consumer_state(CommitMode::Sync)?;
        }
        Ok(vec![])
    }

    fn describe(&self, topic: &str) -> Response {
        let found = self.consumer.fetch_metadata(Some(topic), TIMEOUT)?;
        let topic = &found.topics()[0];
        if let Some(error) = topic.error() {
            return Err(format!("{error:?}").into());
        }
        let mut rows: Vec<_> = topic.partitions().iter().map(|p| (p.id(), p.leader())).collect();
        rows.sort();
        Ok(rows.iter().map(|(id, leader)| format!("{id} {leader}")).collect())
    }

    fn setting(&self, topic: &str, name: &str) -> Response {
        let found = block_on(self.admin.describe_configs(&[ResourceSpecifier::Topic(topic)], &AdminOptions::new()))?;
        let resource = found.into_iter().next().ok_or("empty response")??;
        Ok(vec![resource.get(name).and_then(|entry| entry.value.clone()).ok_or("no such setting")?])
    }

    fn grow(&self, topic: &str, partitions: &str) -> Response {
        let change = NewPartitions::new(topic, partitions.parse()?);
        checked(block_on(self.admin.create_partitions(&[change], &AdminOptions::new()))?)
    }

    fn trim(&self, topic: &str, at: &str, before: &str) -> Response {
        let before = partition(topic, at, Offset::Offset(before.parse()?))?;
        block_on(self.admin.delete_records(&before, &AdminOptions::new()))?.elements()[0].error()?;
        Ok(vec![])
    }

    fn transact(&self, topic: &str, id: &str) -> Response {
        let producer: BaseProducer = config(&self.broker, &[("transactional.id", id)]).create()?;
        producer.init_transactions(TIMEOUT)?;
        producer.begin_transaction()?;
        producer.send(BaseRecord::<(), str>::to(topic).payload("never")).map_err(|(error, _)| error)?;
        producer.commit_transaction(TIMEOUT)?;
        Ok(vec![])
    }
}
