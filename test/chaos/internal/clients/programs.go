package clients

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// The programs of sarama and Java read one "PARTITION VALUE" line per record. For each record they
// print "stored LINE OFFSET" or "failed LINE ERROR", in any order, where LINE counts input lines from
// 0. They exit with status 0 once every record is reported.

//go:embed Producer.java
var producerJava []byte

// buildSarama builds test/conformance/go/saramaproducer into dir.
func buildSarama(ctx context.Context, dir string) (func(Options, string) []string, error) {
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
	return func(o Options, topic string) []string {
		args := []string{path, "--broker", strings.Join(o.Brokers, ","), "--topic", topic, "--client-id", o.ID,
			"--timeout", o.RequestTimeout.String(), "--batch", strconv.Itoa(o.BatchRecords)}
		if l := o.Login; l != nil {
			args = append(args, "--ca", l.CAFile, "--user", l.User, "--password", l.Password)
		}
		return args
	}, nil
}

// downloadJava downloads Apache Kafka's Java client into dir. It needs Java 17 or later, and mvn.
func downloadJava(ctx context.Context, dir string) (func(Options, string) []string, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(dir, "jars"))
	if err != nil {
		return nil, err
	}
	source := filepath.Join(dir, "Producer.java")
	if err := os.WriteFile(source, producerJava, 0o644); err != nil {
		return nil, fmt.Errorf("write the Java producer: %w", err)
	}
	return func(o Options, topic string) []string {
		timeout := strconv.FormatInt(o.RequestTimeout.Milliseconds(), 10)
		args := []string{"java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(lib, "*"), source, topic,
			"bootstrap.servers=" + strings.Join(o.Brokers, ","), "client.id=" + o.ID, "request.timeout.ms=" + timeout, "retry.backoff.ms=10",
			"retry.backoff.max.ms=100", "reconnect.backoff.ms=10", "reconnect.backoff.max.ms=100", "batch.size=" + strconv.Itoa(int(o.BatchBytes))}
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

// readReport handles a line of a program's standard output.
func (c *child) readReport(line string) error {
	if strings.HasPrefix(line, "failed ") {
		return fmt.Errorf("failed a record: %s", line)
	}
	var number, offset int64
	if _, err := fmt.Sscanf(line, "stored %d %d", &number, &offset); err != nil {
		return fmt.Errorf("%q is not a report", line)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acknowledge(number, offset)
}
