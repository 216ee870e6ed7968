// Package extproducer builds idempotent producers that run as child processes, so that chaos tests
// can use sarama and Apache Kafka's Java client.
//
// Each program reads one "PARTITION VALUE" line per record. For each record it prints "stored LINE
// OFFSET" or "failed LINE ERROR", in any order, where LINE counts input lines from 0. It exits with
// status 0 once every record is reported.
package extproducer

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

//go:embed Producer.java
var producerJava []byte

// Options configure a producer program.
type Options struct {
	Brokers  string // HOST:PORT, separated by commas
	Topic    string
	ClientID string
	// RequestTimeout limits the wait for a response.
	RequestTimeout time.Duration
	// MetadataInterval is the Java client's metadata.max.age.ms. 0 keeps the default.
	MetadataInterval time.Duration
	// BatchRecords limits sarama's batches, and BatchBytes the Java client's.
	BatchRecords, BatchBytes int
	// Login, if set, turns on TLS and SASL.
	Login *Login
}

// Login holds the credentials for SASL_SSL. sarama uses PLAIN, and Java SCRAM-SHA-512.
type Login struct{ CAFile, User, Password string }

// Command returns the command line for the options.
type Command func(Options) []string

// Sarama builds test/conformance/go/saramaproducer into dir.
func Sarama(ctx context.Context, dir string) (Command, error) {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return nil, fmt.Errorf("find the module: %w", err)
	}
	path := filepath.Join(dir, "sarama")
	cmd := exec.CommandContext(ctx, "go", "build", "-o", path, "./saramaproducer")
	cmd.Dir = filepath.Join(strings.TrimSpace(string(root)), "test", "conformance", "go")
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build test/conformance/go/saramaproducer: %w\n%s", err, out)
	}
	return func(o Options) []string {
		args := []string{path, "--broker", o.Brokers, "--topic", o.Topic, "--client-id", o.ClientID,
			"--timeout", o.RequestTimeout.String(), "--batch", strconv.Itoa(o.BatchRecords)}
		if l := o.Login; l != nil {
			args = append(args, "--ca", l.CAFile, "--user", l.User, "--password", l.Password)
		}
		return args
	}, nil
}

// Java downloads Apache Kafka's Java client into dir. It needs Java 17 or later, and mvn.
func Java(ctx context.Context, dir string) (Command, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(dir, "jars"))
	if err != nil {
		return nil, err
	}
	source := filepath.Join(dir, "Producer.java")
	if err := os.WriteFile(source, producerJava, 0o644); err != nil {
		return nil, fmt.Errorf("write the Java producer: %w", err)
	}
	return func(o Options) []string {
		timeout := strconv.FormatInt(o.RequestTimeout.Milliseconds(), 10)
		args := []string{"java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(lib, "*"), source, o.Topic,
			"bootstrap.servers=" + o.Brokers, "client.id=" + o.ClientID, "request.timeout.ms=" + timeout, "retry.backoff.ms=10",
			"retry.backoff.max.ms=100", "reconnect.backoff.ms=10", "reconnect.backoff.max.ms=100", "batch.size=" + strconv.Itoa(o.BatchBytes)}
		if o.MetadataInterval > 0 {
			args = append(args, fmt.Sprint("metadata.max.age.ms=", o.MetadataInterval.Milliseconds()))
		}
		if l := o.Login; l != nil {
			args = append(args, "security.protocol=SASL_SSL", "ssl.truststore.type=PEM", "ssl.truststore.location="+l.CAFile,
				"sasl.mechanism=SCRAM-SHA-512", fmt.Sprintf("sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule "+
					"required username=%q password=%q;", l.User, l.Password))
		}
		return args
	}, nil
}

// ParseReport parses a program's report on one record. offset is -1 if it is unknown, and text is
// the error of a failed record. ok is false if the line is not a report.
func ParseReport(line string) (number, offset int64, text string, ok bool) {
	status, rest, _ := strings.Cut(line, " ")
	first, rest, _ := strings.Cut(rest, " ")
	number, err := strconv.ParseInt(first, 10, 64)
	switch {
	case err != nil:
	case status == "failed":
		return number, -1, rest, true
	case status == "stored":
		offset, err = strconv.ParseInt(rest, 10, 64)
		return number, offset, "", err == nil
	}
	return 0, 0, "", false
}
