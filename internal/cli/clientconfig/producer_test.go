package clientconfig

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Kafka's matrix of enable.idempotence, acks, retries and max.in.flight.requests.per.connection, as
// of Kafka 4.
func TestIdempotenceRules(t *testing.T) {
	const inFlight = "max.in.flight.requests.per.connection="
	for _, c := range []struct {
		given string
		on    bool
		note  string // expected in the note
		err   string // expected in the error
	}{
		{given: "", on: true},
		{given: "enable.idempotence=true", on: true},
		{given: "enable.idempotence=TRUE acks=all retries=1 " + inFlight + "5", on: true},
		{given: "acks=-1", on: true},
		{given: "retries=2147483647", on: true},
		{given: "enable.idempotence=false"},
		{given: "enable.idempotence=false acks=0 retries=0 " + inFlight + "100"},
		{given: "acks=1", note: "acks=1"},
		{given: "acks=0", note: "acks=0"},
		{given: "retries=0", note: "retries=0"},
		{given: "acks=1 retries=0", note: "retries=0 and acks=1"},
		{given: "acks=1 " + inFlight + "1", note: "acks=1"},
		{given: inFlight + "6", err: "exceeds the idempotent producer's limit of 5: set it to 5, or also set enable.idempotence=false"},
		{given: "acks=1 " + inFlight + "6", err: "exceeds the idempotent producer's limit"},
		{given: "enable.idempotence=true acks=1", err: "conflicts with acks=1:"},
		{given: "enable.idempotence=true acks=0", err: "conflicts with acks=0:"},
		{given: "enable.idempotence=true retries=0", err: "conflicts with retries=0:"},
		{given: "enable.idempotence=true " + inFlight + "6", err: "conflicts with " + inFlight + "6:"},
		{given: "enable.idempotence=True acks=1 retries=0 " + inFlight + "6", err: "conflicts with retries=0 and acks=1 and " + inFlight + "6:"},
		{given: inFlight + "1", on: true},
		{given: "enable.idempotence=true " + inFlight + "4", on: true},
		{given: "enable.idempotence=false " + inFlight + "4"},
	} {
		p, err := ParseProducerProperties(File{}, strings.Fields(c.given))
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%q: error = %v, want %q", c.given, err, c.err)
			}
			continue
		}
		if err != nil || p.Idempotence != c.on {
			t.Errorf("%q: idempotence = %v, %v, want %v", c.given, p.Idempotence, err, c.on)
			continue
		}
		notes := strings.Join(warningTexts(p), "\n")
		if (notes != "") != (c.note != "") || c.note != "" && !strings.Contains(notes, "idempotence is off because of "+c.note+":") {
			t.Errorf("%q: notes = %q, want one about %q", c.given, notes, c.note)
		}
	}
}

func warningTexts(c *producerconfig.Config) (texts []string) {
	for _, w := range c.Warnings {
		texts = append(texts, w.Text)
	}
	return texts
}

func TestDeliveryTimeout(t *testing.T) {
	for _, c := range []struct {
		given string
		want  time.Duration
		note  bool
		err   bool
	}{
		{given: "", want: 2 * time.Minute},
		{given: "delivery.timeout.ms=30005", want: 30005 * time.Millisecond},
		{given: "delivery.timeout.ms=30004", err: true},
		{given: "delivery.timeout.ms=30000 linger.ms=0", want: 30 * time.Second},
		{given: "delivery.timeout.ms=1000", err: true},
		{given: "request.timeout.ms=200000", want: 200_005 * time.Millisecond, note: true},
		{given: "request.timeout.ms=119995", want: 2 * time.Minute},
		{given: "request.timeout.ms=2147483647", want: 2147483647 * time.Millisecond, note: true},
		{given: "delivery.timeout.ms=2147483647 request.timeout.ms=2147483647", want: 2147483647 * time.Millisecond},
	} {
		p, err := ParseProducerProperties(File{}, strings.Fields(c.given))
		switch {
		case (err != nil) != c.err:
			t.Errorf("%q: %v", c.given, err)
		case err == nil && (p.DeliveryTimeout != c.want || (len(p.Warnings) > 0) != c.note):
			t.Errorf("%q: %v with notes %q, want %v", c.given, p.DeliveryTimeout, p.Warnings, c.want)
		}
	}
}

// The error for a value that is out of range or of the wrong type states the valid input.
func TestInvalidPropertyValuesAreRejected(t *testing.T) {
	for setting, want := range map[string]string{
		"acks=2": `invalid value "2" for acks: must be all, 1 or 0`, "acks=ALL": "all, 1 or 0", "acks=": "all, 1 or 0",
		"retries=-1": "must be an integer from 0 to 2147483647", "retries=many": "must be an integer", "retries=2147483648": "must be an integer",
		"enable.idempotence=yes": "true or false", "compression.type=brotli": "zstd", "linger.ms=-1": "from 0 to 60000",
		"linger.ms=60001": "from 0 to 60000", "linger.ms=1.5": "must be an integer", "max.in.flight.requests.per.connection=0": "from 1",
		"batch.size=-1": "from 0", "delivery.timeout.ms=999": "from 1000", "request.timeout.ms=99": "from 100",
		"buffer.memory=0": "from 1", "client.id=" + strings.Repeat("x", 257): "256 bytes", "linger.ms": "NAME=VALUE", "=5": "did you mean",
	} {
		if _, err := ParseProducerProperties(File{}, []string{setting}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: error = %v, want %q", setting, err, want)
		}
	}
	p, err := ParseProducerProperties(File{}, []string{" acks = all ", "client.id=a=b", "linger.ms= 7"})
	if err != nil || p.ClientID != "a=b" || p.Linger != 7*time.Millisecond {
		t.Errorf("with spaces and a second =: properties = %+v, %v", p, err)
	}
	if _, err := ParseProducerProperties(File{}, []string{"linger.ms=1", "linger.ms=1"}); err == nil || !strings.Contains(err.Error(), "linger.ms is set more than once") {
		t.Errorf("duplicate property: error = %v", err)
	}
}

func TestUnknownPropertyGetsSuggestionOrReason(t *testing.T) {
	for name, want := range map[string]string{
		"linger": "did you mean linger.ms?", "linger.msec": "did you mean linger.ms?", "ack": "did you mean acks?",
		"enable.idempotency": "did you mean enable.idempotence?", "batch.bytes": "did you mean batch.size?",
		"compression.level": "compression.level cannot be set", "max.in.flight.requests": "did you mean", "LINGER.MS": "did you mean",
		"delivery.timeout": "did you mean delivery.timeout.ms?", "transactional.ID": "did you mean transactional.id?",
		"transactional.id": "writes no transactions", "ssl.truststore.location": "--command-config", "max.block.ms": "delivery.timeout.ms",
		"bootstrap.servers": "-b HOST:PORT", "parse.key": "-K SEPARATOR", "partitioner.class": "-p selects one partition",
	} {
		if _, err := ParseProducerProperties(File{}, []string{name + "=1"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want %q", name, err, want)
		}
	}
}

// Each of the producer's properties is described in the help text or has an alternative.
func TestHelpCoversEveryProperty(t *testing.T) {
	for _, p := range producerconfig.Properties {
		if listed := strings.Contains(ProducerPropertiesHelp(), "  "+p.Name+"="); listed == (alternatives[p.Name] != "") {
			t.Errorf("%s: in the help text = %v, alternative = %q", p.Name, listed, alternatives[p.Name])
		}
	}
}
