// Command access checks that OnceMQ authenticates and authorizes requests as Apache Kafka does.
//
//	# OnceMQ, against the outcomes in kafka.txt
//	go test -tags integration ./test/conformance/access
//	# Apache Kafka 4.4, which it starts, against the same
//	go run ./test/conformance/access
//	# record Kafka's outcomes in kafka.txt
//	go run ./test/conformance/access --write
//
// Every API that OnceMQ advertises needs a case in cases.go. Its request is sent at every version
// by these callers: without a login, without rights, with DESCRIBE only, with exactly the rights
// that Kafka requires, and with all rights but one of those. The first three must change nothing,
// and the first two must learn no name or record. The scenarios in login.go cover SASL's states, and
// the steps in validation.go cover invalid ACLs, credentials and quotas.
//
// summarize defines what is compared. differences.txt lists where OnceMQ deliberately differs.
package main

import (
	"context"
	_ "embed"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/test/internal/runner"
)

//go:embed kafka.txt
var recorded string

const recordHeader = `# What Apache Kafka 4.4 responds with SASL and its StandardAuthorizer. Written by
# go run ./test/conformance/access --write; do not edit.
#
# Callers have their rights on the cluster and on the names that start with "own-". Brackets hold
# the entries of a response, #NAME is a topic ID, and +FIELD is a field that holds data.
`

// settings are those of both brokers.
var settings = []string{"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "connections.max.reauth.ms=3600000",
	"transaction.state.log.num.partitions=1",
	// No member expires during a run.
	"group.consumer.session.timeout.ms=1800000", "group.consumer.max.session.timeout.ms=1800000",
	"group.share.session.timeout.ms=1800000", "group.share.max.session.timeout.ms=1800000"}

// kafkaSettings require SASL on Kafka's client listener. Its other listeners act as ANONYMOUS.
var kafkaSettings = []string{
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	"super.users=User:" + adminUser + ";User:ANONYMOUS",
	"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT",
	"sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER",
	"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1", "share.coordinator.state.topic.num.partitions=1",
	jaas("scram-sha-256", "scram.ScramLoginModule required"),
	jaas("scram-sha-512", "scram.ScramLoginModule required"),
	jaas("plain", fmt.Sprintf("plain.PlainLoginModule required user_%s=%q", adminUser, password)),
	jaas("oauthbearer", `oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="unused"`),
}

func jaas(mechanism, module string) string {
	return "listener.name.plaintext." + mechanism + ".sasl.jaas.config=org.apache.kafka.common.security." + module + ";"
}

func main() {
	runner.Main("access", func(args []string) (write bool, err error) {
		flags := flag.NewFlagSet("access", flag.ExitOnError)
		flags.BoolVar(&write, "write", false, "write the outcomes to test/conformance/access/kafka.txt instead of comparing them")
		err = runner.Parse(flags, args)
		return write, err
	}, run)
}

func run(ctx context.Context, write bool, out io.Writer) error {
	var got table
	err := apachekafka.With(ctx, append(kafkaSettings, settings...), func(ctx context.Context, addr string) (err error) {
		got, _, err = probe(ctx, addr)
		return err
	})
	if err != nil {
		return err
	}
	if write {
		return os.WriteFile(filepath.Join("test", "conformance", "access", "kafka.txt"), []byte(recordHeader+got.String()), 0o644)
	}
	want, err := parseTable(recorded)
	if err != nil {
		return err
	}
	if err := compare(got, want, nil); err != nil {
		return err
	}
	if len(got) != len(want) {
		return fmt.Errorf("kafka.txt has %d outcomes, but there are %d: run with --write", len(want), len(got))
	}
	fmt.Fprintf(out, "Apache Kafka's %d outcomes match kafka.txt\n", len(got))
	return nil
}
