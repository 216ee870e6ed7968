// Command saramaproducer is an idempotent github.com/IBM/sarama producer that the chaos tests run
// as a child process. It is in a separate module, so that the broker does not depend on sarama.
//
//	go run -C test/conformance/go ./saramaproducer --broker HOST:PORT,... --topic NAME < lines
//
// Each input line is one record: "PARTITION VALUE". For each record it prints "stored LINE OFFSET"
// or "failed LINE ERROR", where LINE counts input lines from 0. The status is 0 once every record
// is reported, even if some failed.
package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// maxLineBytes limits an input line.
const maxLineBytes = 1 << 20

func main() {
	broker := flag.String("broker", "127.0.0.1:9092", "comma-separated HOST:PORT of the brokers")
	topic := flag.String("topic", "", "topic, which must exist")
	clientID := flag.String("client-id", "sarama", "client ID")
	timeout := flag.Duration("timeout", time.Second, "response timeout")
	batch := flag.Int("batch", 100, "maximum records per request")
	ca := flag.String("ca", "", "PEM file with the brokers' CA, which turns on TLS and SASL PLAIN")
	user, password := flag.String("user", "", "user name"), flag.String("password", "", "password")
	verbose := flag.Bool("v", false, "print sarama's own log to stderr")
	flag.Parse()
	if *verbose {
		sarama.Logger = log.New(os.Stderr, "", log.Lmicroseconds)
	}
	cfg := config(*clientID, *timeout, *batch)
	err := secure(cfg, *ca, *user, *password)
	if err == nil {
		err = run(*broker, *topic, cfg, os.Stdin, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "sarama:", err)
		os.Exit(1)
	}
}

// config enables idempotence and practically unlimited retries, so that a record only fails on a
// fatal error.
func config(clientID string, timeout time.Duration, batch int) *sarama.Config {
	const retries, backoff = 1_000_000, 10 * time.Millisecond
	cfg := sarama.NewConfig()
	cfg.ClientID = clientID
	cfg.Version = sarama.MaxVersion
	cfg.Net.MaxOpenRequests = 1
	cfg.Net.DialTimeout, cfg.Net.ReadTimeout, cfg.Net.WriteTimeout = timeout, timeout, timeout
	cfg.Metadata.Retry.Max, cfg.Metadata.Retry.Backoff = retries, backoff
	cfg.Producer.Idempotent = true
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Producer.Retry.Max, cfg.Producer.Retry.Backoff = retries, backoff
	cfg.Producer.Flush.MaxMessages = batch
	cfg.Producer.Partitioner = sarama.NewManualPartitioner
	cfg.Producer.Return.Successes, cfg.Producer.Return.Errors = true, true
	return cfg
}

// secure turns on SASL_SSL with the mechanism PLAIN, unless caFile is empty.
func secure(cfg *sarama.Config, caFile, user, password string) error {
	if caFile == "" {
		return nil
	}
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	cfg.Net.TLS.Enable, cfg.Net.TLS.Config = true, &tls.Config{RootCAs: x509.NewCertPool()}
	if !cfg.Net.TLS.Config.RootCAs.AppendCertsFromPEM(ca) {
		return fmt.Errorf("%s has no certificate", caFile)
	}
	cfg.Net.SASL.Enable, cfg.Net.SASL.User, cfg.Net.SASL.Password = true, user, password
	return nil
}

func run(broker, topic string, cfg *sarama.Config, in io.Reader, out io.Writer) error {
	producer, err := newProducer(broker, cfg)
	if err != nil {
		return err
	}
	fed := make(chan error, 1)
	sent := make(chan int, 1)
	go func() {
		n, err := feed(producer, topic, in)
		fed <- err
		sent <- n
	}()
	buffered := bufio.NewWriter(out)
	known, total := 0, -1 // total is -1 until the input ends
	for known != total {
		var line string
		select {
		case total = <-sent:
			continue
		case m := <-producer.Successes():
			line = fmt.Sprintf("stored %d %d\n", m.Metadata, m.Offset)
		case e := <-producer.Errors():
			line = fmt.Sprintf("failed %d %q\n", e.Msg.Metadata, e.Err)
		}
		known++
		if _, err := buffered.WriteString(line); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		if len(producer.Successes()) == 0 { // no more results are ready
			if err := buffered.Flush(); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		}
	}
	return errors.Join(<-fed, producer.Close())
}

// maxCreateAttempts limits the attempts to create a producer. sarama sends InitProducerID only
// once, regardless of its retry settings, and the response may be lost.
const maxCreateAttempts = 100

func newProducer(broker string, cfg *sarama.Config) (sarama.AsyncProducer, error) {
	for attempt := 1; ; attempt++ {
		producer, err := sarama.NewAsyncProducer(strings.Split(broker, ","), cfg)
		if err == nil {
			return producer, nil
		}
		if err = fmt.Errorf("create producer, attempt %d: %w", attempt, err); attempt == maxCreateAttempts {
			return nil, err
		}
		fmt.Fprintln(os.Stderr, "sarama:", err)
	}
}

// feed produces every input line and returns the number of records.
func feed(producer sarama.AsyncProducer, topic string, in io.Reader) (int, error) {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLineBytes)
	n := 0
	for ; lines.Scan(); n++ {
		number, value, _ := strings.Cut(lines.Text(), " ")
		partition, err := strconv.ParseInt(number, 10, 32)
		if err != nil {
			return n, fmt.Errorf("line %d: %w", n, err)
		}
		producer.Input() <- &sarama.ProducerMessage{
			Topic: topic, Partition: int32(partition), Value: sarama.StringEncoder(value), Metadata: n,
		}
	}
	if err := lines.Err(); err != nil {
		return n, fmt.Errorf("read line %d: %w", n, err)
	}
	return n, nil
}
