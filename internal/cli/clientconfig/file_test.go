package clientconfig

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

func TestClientConfigHonorsKafkaAndKcatNames(t *testing.T) {
	for _, text := range []string{
		"\uFEFF# Java\r\nbootstrap.servers = PLAINTEXT://a:1, \\\r\n  b:2,\r\nsecurity.protocol=PLAINTEXT \r\nacks=0\r\nacks: 1\r\nlinger.ms 20\r\nretries=7\r\n" +
			"compression.type=lz4\r\ndelivery.timeout.ms=5000\r\nrequest.timeout.ms=4980\r\nbatch.size=16384\r\nmax.block.ms=1\r\nssl.key.password=\r\n" +
			"key.serializer=org.apache.kafka.common.serialization.StringSerializer\r\ngroup.id=g\r\nenable.auto.commit=false\r\n",
		"metadata.broker.list=a:1 b:2\nsecurity.protocol=plaintext\ntopic.request.required.acks=1\nqueue.buffering.max.ms=20\nretries=1\n" +
			"message.send.max.retries=7\ncompression.codec=lz4\nmessage.timeout.ms=5000\nsocket.keepalive.enable=true\npartitioner=murmur2_random\n",
	} {
		file, err := Parse("c", []byte(text), filepath.Abs)
		if err != nil || fmt.Sprint(file.Brokers, file.Warnings) != "[a:1 b:2] []" {
			t.Fatalf("%q: brokers %v, warnings %v, %v", text, file.Brokers, file.Warnings, err)
		}
		p, err := ParseProducerProperties(file, []string{"client.id=flag"})
		if err != nil || p.Acks != producerconfig.AcksLeader || p.Linger != 20*time.Millisecond || p.Retries != 7 || p.Codec != kgo.Lz4Compression() ||
			p.DeliveryTimeout != 5*time.Second || p.RequestTimeout != 4980*time.Millisecond || p.ClientID != "flag" {
			t.Errorf("%q: properties = %+v, %v", text, p, err)
		}
		if p, err := ParseProducerProperties(file, []string{"acks=all", "security.protocol=PLAINTEXT"}); err != nil || !p.Idempotence {
			t.Errorf("%q with acks=all as a flag: properties = %+v, %v", text, p, err)
		}
	}
}

func TestClientConfigRejectsWhatMatters(t *testing.T) {
	for text, want := range map[string]struct{ all, produce, consume, warning string }{
		"security.protocol=SASL_SSL\nsasl.password=secret":   {all: "c: sasl.mechanism: must be"},
		"\nsasl.jaas.config=secret":                          {all: "c: line 2: sasl.jaas.config: needs security.protocol"},
		"ssl.key.password=secret":                            {all: "needs security.protocol"},
		"spring.kafka.security.protocol=SASL_SSL":            {all: "would be plaintext"},
		"export KAFKA_SECURITY_PROTOCOL=\"SSL\"":             {all: "would be plaintext"},
		"SASL_PASSWORD=secret":                               {all: "did you mean sasl.password?"},
		"sasl.password=\\usecret":                            {all: "invalid escape"},
		"bootstrap.servers=me:secret@a:1":                    {all: "without a user name"},
		"security.protocol=SSL\nbootstrap.servers=SSL://a:1": {},
		"secret==":                                          {warning: "line 1"},
		"bootstrap.servers=SSL://a:1":                       {all: "must be PLAINTEXT"},
		"bootstrap.servers=":                                {all: "is not HOST:PORT"},
		"interceptor.classes=Encrypt":                       {all: "Java classes"},
		"plugin.paths=encrypt":                              {all: "plugins are not supported"},
		"bootstrap.server=a:1":                              {all: "did you mean bootstrap.servers?"},
		"secuirty.protocol=SSL":                             {all: "did you mean security.protocol?"},
		"GROUP_ID=g":                                        {all: "did you mean group.id?"},
		"a\x00=\x001\x00\n\x00":                             {all: "c: line 1: invalid UTF-8 or a NUL"},
		"\nsasl.password=secret\xe9":                        {all: "c: line 2: invalid UTF-8"},
		"acks=1\n\uFEFFacks=2":                              {produce: `c: line 2: invalid value "2" for acks`},
		"transactional.id=t":                                {produce: "c: line 1: transactional.id cannot be set"},
		"partitioner=consistent_random":                     {produce: "partitioned as by the Java client"},
		"partitioner.ignore.keys=true":                      {produce: "partitioned as by the Java client"},
		"acks=2":                                            {produce: `c: line 1: invalid value "2" for acks`},
		"linger.ms=soon":                                    {produce: "must be an integer"},
		"group.id=g\nenable.auto.commit=false":              {consume: "c: line 2: invalid value"},
		"auto.offset.reset=none":                            {consume: "earliest or latest"},
		"isolation.level=serializable":                      {consume: "read_committed"},
		"app.region=secret":                                 {warning: "app.region"},
		"security.protocol=PLAINTEXT\nsasl.password=secret": {warning: "sasl.password"},
		"connections.max.idle.ms=-1":                        {warning: "using 540000"},
		"message.timeout.ms=0\nenable.auto.commit=false":    {},
	} {
		check := func(what string, got any, failed bool, want string) {
			if message := fmt.Sprint(got); failed != (want != "") || !strings.Contains(message, want) || strings.Contains(message, "secret") {
				t.Errorf("%q: %s = %v, want %q", text, what, got, want)
			}
		}
		file, err := Parse("c", []byte(text), filepath.Abs)
		if check("error", err, err != nil, want.all); err != nil {
			continue
		}
		err = file.ConfigureConsumer(new(Consumer), false)
		check("consumer error", err, err != nil, want.consume)
		p, err := ParseProducerProperties(file, nil)
		if check("producer error", err, err != nil, want.produce); err == nil {
			warnings := append(file.Warnings, warningTexts(p)...)
			check("warnings", warnings, len(warnings) > 0, want.warning)
		}
	}
}

func TestConsumerFlagsOverrideClientConfig(t *testing.T) {
	file, err := Parse("c", []byte("group.id=file\nauto.offset.reset=latest\nclient.id=me\nisolation.level=read_committed"), filepath.Abs)
	if err != nil {
		t.Fatal(err)
	}
	var o Consumer
	if err := file.ConfigureConsumer(&o, false); err != nil || o.Group != "file" || o.ClientID != "me" || o.Isolation != ReadCommitted || o.Range.FirstOffset(3, 9, 0) != 9 {
		t.Errorf("without flags: options = %+v, %v", o, err)
	}
	for _, o := range []Consumer{{Group: "flag"}, {Partitions: []int32{0}}} {
		want := o.Group
		if err := file.ConfigureConsumer(&o, true); err != nil || o.Group != want || o.Range != (offsetspec.Range{}) {
			t.Errorf("with flags: options = %+v, %v", o, err)
		}
	}
}

func TestYAMLIsNotReadAsProperties(t *testing.T) {
	_, err := Parse("c.yml", []byte("kafka:\n  bootstrap-servers: a:1"), filepath.Abs)
	if want := "c.yml: YAML is not supported; use Kafka's client properties"; err == nil || err.Error() != want {
		t.Errorf("error = %v, want %q", err, want)
	}
}

func TestErrorAboutAWindowsPathNamesTheLostBackslashes(t *testing.T) {
	_, err := Parse("f", []byte("security.protocol=SSL\n"+`ssl.ca.location=C:\kafka\ca.pem`), filepath.Abs)
	if err == nil || !strings.Contains(err.Error(), "backslash") {
		t.Errorf("error = %v, want one that mentions the backslashes", err)
	}
}
