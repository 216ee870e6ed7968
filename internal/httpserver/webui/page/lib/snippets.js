// @ts-check
// Programs that create a topic and produce one record to it, for each kind of client.
//
// Every program creates the topic with idempotency keys and sends the same record with the same
// key, so the record is stored once however many of them run. Passwords and file names come from
// the environment, so that a snippet can be shared.
//
// A Kafka response looks the same for a stored record and a duplicate. So the programs print
// "acknowledged", and never "stored".

import { apiURL } from "./api.js";
import { recommendedKeys } from "./key_configs.js";
import { signedOn } from "./login.js";
import { shellWord } from "./text.js";

/**
 * @typedef {object} Listener
 * @property {string} name
 * @property {string[]} bootstrap_servers
 * @property {string} security_protocol
 * @property {string[]} sasl_mechanisms
 * @property {boolean} client_certificate
 */

/**
 * @typedef {object} Snippet
 * @property {{ name: string, source: string }} [file]
 * @property {string} command for a POSIX shell
 * @property {[name: string, meaning: string][]} variables those of the environment that it reads
 */

/**
 * @typedef {object} Connection
 * @property {string} topic
 * @property {string} servers
 * @property {string} protocol
 * @property {string | undefined} mechanism
 * @property {string | null} user null if the page's user has no password
 * @property {boolean} tls
 * @property {boolean} certificate
 */

/** The mechanisms with a password, the best first. */
const mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
/** A client learns the other nodes from any of these. */
const serversMax = 3;
const payload = '{"customer":7,"amount":"40.00"}';
const idempotencyKey = "invoice-1";
const topicExists = "the topic exists, and keeps its own settings";
const acknowledgedNote =
  "A duplicate is acknowledged too. A conflict fails: see oncemq key conflicts.";

/**
 * Returns the topic's settings as source text.
 *
 * @param {(name: string, value: string) => string} format gets two string literals
 * @param {string} separator
 */
function keyConfigs(format, separator) {
  return Object.entries(recommendedKeys())
    .map(([name, value]) => format(quote(name), quote(value)))
    .join(separator);
}

/** @param {string} principal */
function userOf(principal) {
  return principal === "User:ANONYMOUS" || signedOn() ? null : principal.replace(/^User:/, "");
}

/**
 * Returns null if the listener accepts only tokens, which each identity provider issues in its
 * own way.
 *
 * @param {"java" | "python" | "go"} language
 * @param {string} topic
 * @param {string} principal
 * @param {Listener} listener
 * @returns {Snippet | null}
 */
export function kafkaSnippet(language, topic, principal, listener) {
  /** @type {Connection} */
  const c = {
    topic,
    servers: listener.bootstrap_servers.slice(0, serversMax).join(","),
    protocol: listener.security_protocol,
    mechanism: mechanisms.find((m) => listener.sasl_mechanisms.includes(m)),
    user: userOf(principal),
    tls: listener.security_protocol.endsWith("SSL"),
    certificate: listener.client_certificate,
  };
  if (listener.sasl_mechanisms.length > 0 && !c.mechanism) return null;
  /** @type {Snippet["variables"]} */
  const variables = [];
  if (c.mechanism && c.user === null) variables.push(["KAFKA_USER", "the name of a user"]);
  if (c.mechanism) variables.push(passwordVariable);
  if (c.tls) variables.push(["KAFKA_CA_FILE", caMeaning]);
  if (c.certificate)
    variables.push(["KAFKA_CERT_FILE", "a PEM file with your certificate and its PKCS #8 key"]);
  return { ...{ java, python, go }[language](c), variables };
}

/** @type {[string, string]} */
const passwordVariable = ["KAFKA_PASSWORD", "the user's password"];
const caMeaning = "a PEM file with the cluster's CA, unless your system trusts that CA";

/**
 * @param {string} topic
 * @param {string} principal
 * @returns {Snippet}
 */
export function curlSnippet(topic, principal) {
  const user = userOf(principal);
  /** @type {(options: string, segments: string[], body: object, header?: string) => string} */
  const post = (options, segments, body, header) =>
    [
      `curl ${options} ${shellWord(apiURL(segments))}`,
      user !== null && `-u ${shellWord(`${user}:`)}"$KAFKA_PASSWORD"`,
      signedOn() && '-H "Authorization: Bearer $ACCESS_TOKEN"',
      header && `-H ${shellWord(header)}`,
      "-H 'Content-Type: application/json'",
      `-d ${shellWord(JSON.stringify(body))}`,
    ]
      .filter(Boolean)
      .join(" \\\n  ");
  /** @type {Snippet["variables"]} */
  const variables = user === null ? [] : [passwordVariable];
  if (signedOn()) variables.push(["ACCESS_TOKEN", "an access token from your identity provider"]);
  if (location.protocol === "https:") variables.push(["CURL_CA_BUNDLE", caMeaning]);
  const commands = [
    post("-sS", ["topics"], { topic, configs: recommendedKeys() }),
    post(
      "-sS --retry 5",
      ["topics", topic, "records"],
      { key: "customer-7", value: payload },
      `Idempotency-Key: ${idempotencyKey}`,
    ),
  ];
  return { command: commands.join("\n\n"), variables };
}

/**
 * Returns a string literal of Python or Go. It is ASCII, so the file's encoding does not matter.
 *
 * @param {string} text
 */
function quote(text) {
  return JSON.stringify(text).replace(/[^ -~]/gu, (c) => {
    const hex = Number(c.codePointAt(0)).toString(16);
    return c.length > 1 ? `\\U${hex.padStart(8, "0")}` : `\\u${hex.padStart(4, "0")}`;
  });
}

/**
 * As quote, for Java, whose escapes stand for UTF-16 code units.
 *
 * @param {string} text
 */
function quoteJava(text) {
  return JSON.stringify(text).replace(/[^ -~]/g, (c) => quote(c).slice(1, -1));
}

/**
 * A tag for source text. It leaves out the lines that have a value of false, undefined or "".
 *
 * @param {TemplateStringsArray} parts
 * @param {...(string | false | undefined)} values
 */
function source(parts, ...values) {
  return String.raw(parts, ...values.map((v) => v || "\0")).replace(/^.*\0.*\n/gm, "");
}

/** @param {Connection} c */
function java(c) {
  const module = c.mechanism === "PLAIN" ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
  const user = c.user === null ? 'System.getenv("KAFKA_USER")' : quoteJava(c.user);
  const login = source`config.put("sasl.mechanism", "${c.mechanism}");
    config.put("sasl.jaas.config",
        "org.apache.kafka.common.security.${module} required"
        + " username=" + quote(${user})
        + " password=" + quote(System.getenv("KAFKA_PASSWORD")) + ";");`;
  const quoting = source`
  static String quote(String text) {
    return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
  }`;
  const trust = `if (System.getenv("KAFKA_CA_FILE") != null) {
      config.put("ssl.truststore.type", "PEM");
      config.put("ssl.truststore.location", System.getenv("KAFKA_CA_FILE"));
    }`;
  const identity = `config.put("ssl.keystore.type", "PEM");
    config.put("ssl.keystore.location", System.getenv("KAFKA_CERT_FILE"));`;
  const text = source`import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.StringSerializer;

public class Hello {
  public static void main(String[] args) throws Exception {
    var topic = ${quoteJava(c.topic)};
    var config = new Properties();
    config.put("bootstrap.servers", ${quoteJava(c.servers)});
    config.put("security.protocol", "${c.protocol !== "PLAINTEXT" && c.protocol}");
    ${c.mechanism && login}
    ${c.tls && trust}
    ${c.certificate && identity}

    try (var admin = Admin.create(config)) {
      var wanted = new NewTopic(topic, Optional.empty(), Optional.empty());
      wanted.configs(Map.of(
          ${keyConfigs((name, value) => `${name}, ${value}`, ",\n          ")}));
      admin.createTopics(List.of(wanted)).all().get();
    } catch (ExecutionException e) {
      if (!(e.getCause() instanceof TopicExistsException)) throw e;
      System.out.println("${topicExists}");
    }

    config.put("enable.idempotence", "true"); // a retry is never written twice
    var text = new StringSerializer();
    try (var producer = new KafkaProducer<>(config, text, text)) {
      var record = new ProducerRecord<>(topic, "customer-7", ${quoteJava(payload)});
      // With this header, a second run stores nothing.
      record.headers().add("idempotency-key", "${idempotencyKey}".getBytes());
      // ${acknowledgedNote}
      System.out.println("acknowledged at offset " + producer.send(record).get().offset());
    }
  }
${c.mechanism && quoting}
}
`;
  const jars = ["org.apache.kafka:kafka-clients:4.4.0", "org.slf4j:slf4j-api:1.7.36"];
  const downloads = jars.map((j) => `mvn -q dependency:copy -DoutputDirectory=lib -Dartifact=${j}`);
  return {
    file: { name: "Hello.java", source: text },
    command: [...downloads, "java -cp 'lib/*' Hello.java"].join("\n"),
  };
}

/** @param {Connection} c */
function python(c) {
  const user = c.user === null ? 'os.environ["KAFKA_USER"]' : quote(c.user);
  const login = `"sasl.mechanism": "${c.mechanism}",
    "sasl.username": ${user},
    "sasl.password": os.environ["KAFKA_PASSWORD"],`;
  const identity = `"ssl.certificate.location": os.environ["KAFKA_CERT_FILE"],
    "ssl.key.location": os.environ["KAFKA_CERT_FILE"],`;
  const text = source`${c.protocol !== "PLAINTEXT" && "import os"}
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

topic = ${quote(c.topic)}
config = {
    "bootstrap.servers": ${quote(c.servers)},
    "security.protocol": "${c.protocol !== "PLAINTEXT" && c.protocol}",
    ${c.mechanism && login}
    ${c.tls && '"ssl.ca.location": os.environ.get("KAFKA_CA_FILE", "probe"),'}
    ${c.certificate && identity}
}

settings = {
    ${keyConfigs((name, value) => `${name}: ${value},`, "\n    ")}
}
admin = AdminClient(config)
try:
    admin.create_topics([NewTopic(topic, config=settings)])[topic].result()
except KafkaException as e:
    if e.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
        raise
    print("${topicExists}")


def report(error, record):
    if error:
        raise KafkaException(error)
    # ${acknowledgedNote}
    print("acknowledged at offset", record.offset())


producer = Producer({
    **config,
    "enable.idempotence": True,  # a retry is never written twice
    "partitioner": "murmur2_random",  # as in Java
})
producer.produce(
    topic,
    key="customer-7",
    value='${payload}',
    headers={"idempotency-key": "${idempotencyKey}"},  # a second run stores nothing
    on_delivery=report,
)
producer.flush()
`;
  return {
    file: { name: "hello.py", source: text },
    command: "python3 -m venv venv\nvenv/bin/pip install confluent-kafka\nvenv/bin/python hello.py",
  };
}

/** @param {Connection} c */
function go(c) {
  const user = c.user === null ? 'os.Getenv("KAFKA_USER")' : quote(c.user);
  const sasl = c.mechanism && (c.mechanism === "PLAIN" ? "plain" : "scram");
  const method = sasl === "plain" ? "AsMechanism" : `AsSha${c.mechanism?.slice(-3)}Mechanism`;
  const trust = `secure := &tls.Config{}
	if file := os.Getenv("KAFKA_CA_FILE"); file != "" {
		pem, err := os.ReadFile(file)
		check(err)
		secure.RootCAs = x509.NewCertPool()
		secure.RootCAs.AppendCertsFromPEM(pem)
	}`;
  const identity = `pair, err := tls.LoadX509KeyPair(os.Getenv("KAFKA_CERT_FILE"), os.Getenv("KAFKA_CERT_FILE"))
	check(err)
	secure.Certificates = []tls.Certificate{pair}`;
  const text = source`package main

import (
	"context"
	${c.tls && '"crypto/tls"\n\t"crypto/x509"'}
	"errors"
	"fmt"
	"log"
	${c.protocol !== "PLAINTEXT" && '"os"'}
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/${sasl}"
)

func main() {
	const topic = ${quote(c.topic)}
	${c.tls && trust}
	${c.certificate && identity}
	// Idempotence is on by default in franz-go, so a retry is never written twice.
	client, err := kgo.NewClient(
		kgo.SeedBrokers(${c.servers.split(",").map(quote).join(", ")}),
		kgo.SASL(${sasl}.Auth{User: ${user}, Pass: os.Getenv("KAFKA_PASSWORD")}.${method}()),
		${c.tls && "kgo.DialTLSConfig(secure),"}
		kgo.AlwaysRetryEOF(), // also retry while a node restarts
	)
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	configs := map[string]*string{}
	${keyConfigs((name, value) => `configs[${name}] = kadm.StringPtr(${value})`, "\n\t")}
	_, err = kadm.NewClient(client).CreateTopic(ctx, -1, -1, configs, topic)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		fmt.Println("${topicExists}")
	} else {
		check(err)
	}

	record := kgo.KeyStringRecord("customer-7", ${"`" + payload + "`"})
	record.Topic = topic
	// With this header, a second run stores nothing.
	record.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte("${idempotencyKey}")}}
	check(client.ProduceSync(ctx, record).FirstErr())
	// ${acknowledgedNote}
	fmt.Println("acknowledged at offset", record.Offset)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
`;
  return {
    file: { name: "main.go", source: text },
    command: "go mod init hello\ngo mod tidy\ngo run .",
  };
}
