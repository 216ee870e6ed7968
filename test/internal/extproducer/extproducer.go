// Package program makes idempotent producers that are programs of their own, so that a campaign can run other people's clients: sarama
// and Apache Kafka's Java client. It is test support; the broker does not import it.
//
// Each takes a record from each line of its input, a partition, a space and a value, and prints a line about each, in any
// order: "stored LINE OFFSET" or "failed LINE ERROR", where LINE counts the input from 0. It ends with status 0 when all its input
// is read and answered.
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

// Options are how a program produces.
type Options struct {
	Brokers  string // HOST:PORT, separated by commas
	Topic    string
	ClientID string
	// AnswerWithin bounds the wait for one answer.
	RequestTimeout time.Duration
	// MetadataEvery is how often the Java client asks who leads although nothing has failed; 0: as by default.
	MetadataInterval time.Duration
	// BatchRecords and BatchBytes bound a batch, each in the client that knows such a bound.
	BatchRecords, BatchBytes int
}

// Command returns the command line that produces as the options say.
type Command func(Options) []string

// Sarama compiles the program of test/conformance/go/saramaproducer into dir.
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
		return []string{path, "--broker", o.Brokers, "--topic", o.Topic, "--client-id", o.ClientID,
			"--timeout", o.RequestTimeout.String(), "--batch", strconv.Itoa(o.BatchRecords)}
	}, nil
}

// Java collects Apache Kafka's Java client into dir. It needs java, 17 or later, and mvn.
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
		return args
	}, nil
}

// Answer reads a line that a program has printed about a record. An offset of -1 stands for one that is not said. The text is
// the error of a record that was given up; ok is false for a line that is about none.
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
