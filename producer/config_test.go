package producer

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// noBroker is the bootstrap address of producers that send nothing, and so never connect.
const noBroker = "broker.invalid:9092"

// Kafka 4's rules across properties. Unlike in Kafka, transactional.id is always an error.
func TestConfigurationRules(t *testing.T) {
	const (
		inFlight = "max.in.flight.requests.per.connection="
		on, off  = "enable.idempotence=true;", "enable.idempotence=false;"
		txn      = ";transactional.id=t"
		noTxn    = "this producer writes no transactions"
		conflict = "requires acks=all, retries above 0 and at most 5 requests in flight"
		defaults = "idempotent acks=-1 retries=2147483647 in-flight=5 timeout=120000"
	)
	for _, c := range []struct {
		name, given string
		want        string // the configuration, or KEY=VALUE of the error
		rule        string // part of the error's rule
		warning     string
	}{
		{name: "C1 defaults", want: defaults},
		{name: "C2 explicit idempotence", given: on, want: defaults},
		{name: "C3 idempotence off", given: off, want: "plain acks=-1 retries=2147483647 in-flight=5 timeout=120000"},
		{name: "C4 acks=all", given: "acks=all;retries=1;" + inFlight + "1", want: "idempotent acks=-1 retries=1 in-flight=1 timeout=120000"},
		{name: "C4 acks=-1", given: "acks=-1;" + inFlight + "5", want: defaults},
		{name: "C5 acks=1", given: "acks=1;retries=3", want: "plain acks=1 retries=3 in-flight=5 timeout=120000", warning: "idempotence is off because of acks=1"},
		{name: "C6 acks=0", given: "acks=0;retries=3", want: "plain acks=0 retries=3 in-flight=5 timeout=120000", warning: "idempotence is off because of acks=0"},
		{name: "C7 retries=0", given: "retries=0", want: "plain acks=-1 retries=0 in-flight=5 timeout=120000", warning: "idempotence is off because of retries=0"},
		{name: "C8 six in flight", given: inFlight + "6", want: inFlight + "6", rule: "also set enable.idempotence=false"},
		{name: "C8 with acks=1", given: "acks=1;" + inFlight + "6", want: inFlight + "6", rule: "also set enable.idempotence=false"},
		{name: "C9 explicit with acks=1", given: on + "acks=1", want: "acks=1", rule: conflict},
		{name: "C9 explicit with acks=0", given: on + "acks=0", want: "acks=0", rule: conflict},
		{name: "C10 explicit with retries=0", given: on + "acks=all;retries=0", want: "retries=0", rule: conflict},
		{name: "C11 explicit with six in flight", given: on + inFlight + "6", want: inFlight + "6", rule: conflict},
		{name: "C12 retries is named first", given: on + "acks=1;retries=0;" + inFlight + "6", want: "retries=0", rule: "retries=0 and acks=1 and " + inFlight + "6"},
		{name: "C13 no check when off", given: off + "acks=0;retries=0;" + inFlight + "100", want: "plain acks=0 retries=0 in-flight=100 timeout=120000"},
		{name: "C14 transactional and off", given: off + txn, want: txn[1:], rule: noTxn},
		{name: "C15 transactional", given: txn, want: txn[1:], rule: noTxn},
		{name: "C16 transactional with acks=1", given: "acks=1" + txn, want: txn[1:], rule: noTxn},
		{name: "C17 transactional with retries=0", given: "retries=0" + txn, want: txn[1:], rule: noTxn},
		{name: "C18 transactional with six in flight", given: inFlight + "6" + txn, want: txn[1:], rule: noTxn},
		{name: "C19 transactional and explicit", given: on + "acks=all;retries=1" + txn, want: txn[1:], rule: noTxn},
		{name: "C20 acks is case sensitive", given: "acks=ALL", want: "acks=ALL", rule: "must be all, 1 or 0"},
		{name: "C21 acks=2", given: "acks=2", want: "acks=2", rule: "must be all, 1 or 0"},
		{name: "C22 values are trimmed", given: "acks= all ", want: defaults},
		{name: "C23 negative retries", given: "retries=-1", want: "retries=-1", rule: "from 0 to 2147483647"},
		{name: "C24 none in flight", given: inFlight + "0", want: inFlight + "0", rule: "from 1"},
		{name: "C25 empty transactional.id", given: "transactional.id=", want: "transactional.id=", rule: noTxn},
		{name: "C26 booleans ignore case", given: "enable.idempotence=TRUE;acks=1", want: "acks=1", rule: conflict},
		{name: "C27 not a boolean", given: "enable.idempotence=yes", want: "enable.idempotence=yes", rule: "true or false"},
		{name: "C28 transactional.id without a value", given: "transactional.id=;acks=1", want: "transactional.id=", rule: noTxn},
		{name: "C29 short delivery timeout", given: "delivery.timeout.ms=1000;linger.ms=0", want: "delivery.timeout.ms=1000", rule: "request.timeout.ms=30000"},
		{name: "C30 delivery timeout is raised", given: "request.timeout.ms=200000", want: strings.Replace(defaults, "120000", "200005", 1), warning: "raised to 200005"},
		{name: "C31 equal timeouts", given: "delivery.timeout.ms=30000;linger.ms=0", want: strings.Replace(defaults, "120000", "30000", 1)},
		{name: "C32 linger is clamped", given: fmt.Sprint("linger.ms=", math.MaxInt64), want: defaults, warning: "using 60000"},
		{name: "C32 the sum is clamped", given: "request.timeout.ms=2147483647;delivery.timeout.ms=2147483647", want: strings.Replace(defaults, "120000", "2147483647", 1)},

		{name: "misspelled name", given: "enable.idempotency=true", want: "enable.idempotency=", rule: "did you mean enable.idempotence?"},
		{name: "librdkafka's name", given: "queue.buffering.max.ms=1", want: "queue.buffering.max.ms=1", rule: "did you mean linger.ms?"},
		{name: "first of several errors", given: "retries=x;linger.ms=x;batch.size=x;zzz=x", want: "batch.size=x", rule: "integer"},
		{name: "no brokers", given: "bootstrap.servers=", want: "bootstrap.servers=", rule: "HOST:PORT"},
		{name: "TLS", given: "security.protocol=TLS", want: "security.protocol=", rule: "SASL_SSL"},
		{name: "already true", given: "partitioner.ignore.keys=false;key.serializer=org.apache.kafka.common.serialization.ByteArraySerializer", want: defaults},
		{name: "not true", given: "partitioner.ignore.keys=true", want: "partitioner.ignore.keys=true", rule: "as by the Java client"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var log strings.Builder
			p, err := New(properties(noBroker, c.given), WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			if c.rule != "" {
				invalid, ok := errors.AsType[*ConfigError](err)
				if !ok || invalid.Key+"="+invalid.Value != c.want || !strings.Contains(invalid.Rule, c.rule) {
					t.Fatalf("error = %#v, want %s and %q", err, c.want, c.rule)
				}
				for _, part := range []string{invalid.Key, invalid.Value, invalid.Rule} {
					if !strings.Contains(err.Error(), part) {
						t.Errorf("message %q lacks %q", err, part)
					}
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			if got := describe(p.config); got != c.want {
				t.Errorf("configuration = %s, want %s", got, c.want)
			}
			if n := strings.Count(log.String(), "level=WARN"); n != min(len(c.warning), 1) || !strings.Contains(log.String(), c.warning) {
				t.Errorf("log = %q, want %q", &log, c.warning)
			}
		})
	}
}

func describe(c *producerconfig.Config) string {
	kind := map[bool]string{true: "idempotent", false: "plain"}[c.Idempotence]
	return fmt.Sprintf("%s acks=%d retries=%d in-flight=%d timeout=%d", kind, c.Acks, c.Retries, c.InFlight, c.DeliveryTimeout/time.Millisecond)
}

func TestBootstrapServersIsRequired(t *testing.T) {
	_, err := New(nil)
	if invalid, ok := errors.AsType[*ConfigError](err); !ok || invalid.Key != "bootstrap.servers" {
		t.Errorf("error = %v, want one about bootstrap.servers", err)
	}
}

func TestErrorsHideSecrets(t *testing.T) {
	for _, given := range []string{
		"sasl.jaas.config=hunter2", "ssl.key.password=hunter2", "sasl_password=hunter2", "basic.auth.user.info=me:hunter2",
		"bootstrap.servers=me:hunter2@broker.invalid:9092",
	} {
		_, err := New(properties(noBroker, given))
		if text := fmt.Sprintf("%v %#[1]v", err); err == nil || strings.Contains(text, "hunter2") {
			t.Errorf("%s: error = %s", given, text)
		}
	}
}

// A value is either a ConfigError or accepted by franz-go.
func TestPropertyLimitsAreWithinClientLimits(t *testing.T) {
	for _, property := range producerconfig.Properties {
		for _, value := range []int64{-1, 0, 1, 10, 100, 512, 1024, 60_000, 900_000, 3_600_000, 1 << 30, math.MaxInt32, math.MaxInt64} {
			given := fmt.Sprint("enable.idempotence=false;", property.Name, "=", value)
			p, err := New(properties(noBroker, given), WithLogger(slog.New(slog.DiscardHandler)))
			if err == nil {
				err = p.Close()
			}
			if _, invalid := errors.AsType[*ConfigError](err); err != nil && !invalid {
				t.Errorf("%s: %v", given, err)
			}
		}
	}
}

func TestPackageCommentListsTheDefaults(t *testing.T) {
	doc := ostest.Read(t, "doc.go")
	for _, p := range producerconfig.Properties {
		if line := "//\t" + p.Name + "=" + p.Default + "\n"; p.Default != "" && !strings.Contains(string(doc), line) {
			t.Errorf("doc.go lacks %q", line)
		}
	}
}
