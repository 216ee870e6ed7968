package command

import (
	"encoding/binary"
	"fmt"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func TestProduceEncodesJSONWithASubject(outer *testing.T) {
	outer.Chdir(outer.TempDir())
	t := transactionTest{outer, brokertest.Start(outer, 1).Addr(1)}
	registry := fakeregistry.Start(outer)
	registry.Register("t-key", fakeregistry.Schema{Text: `"string"`})
	registry.Register("t-value", fakeregistry.Schema{Text: `{"type":"record","name":"P","fields":[{"name":"id","type":"string"},
		{"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}`})
	for name, text := range map[string]string{
		"good":    "\ufeff" + `{"id":"a","amount":40}` + "\r\n\r\n" + `{"id":"b","amount":0.05}`,
		"bad":     `{"id":"c","amount":1}` + "\n" + `{"id":"d","amount":0.005}`,
		"records": `{"key":"k","value":{"id":"e","amount":1},"idempotency_key":"e"}` + "\n" + `{"key":"k","value":null}`,
	} {
		t.must(os.WriteFile(name, []byte(text), 0o600))
	}

	t.want("topic create t --partitions 1 --idempotency-keys --config dedup.missing=store", 0, "created")
	produce := "produce t --schema-registry " + registry.URL
	good := produce + " --value-subject t-value --idempotency-field id -f good"
	t.want(good, 0, `as avro with schema \d+, which is version 1 of subject t-value`)
	t.want(produce+" --value-subject t-value -f bad", exitFailure, `line 2: value: .*field "amount": got 0.005.*nothing was sent`)
	t.want(produce+" --value-subject t-value --key-subject t-key --json -f records", 0, "2 records acknowledged")

	// A new version gives the same JSON other bytes.
	registry.Register("t-value", fakeregistry.Schema{Text: `{"type":"record","name":"P","fields":[{"name":"id","type":"string"},
		{"name":"amount","type":["double","string"]}]}`})
	t.want(good+" --value-version 1", 0, "nothing new")
	t.want(good, exitFailure, "conflict")

	t.want("consume t -e -f %k=%s; --schema-registry "+registry.URL, 0,
		`^={"id":"a","amount":40.00};={"id":"b","amount":0.05};"k"={"id":"e","amount":1.00};"k"=;$`)
	t.want(produce+" --value-subject absent -f good", exitFailure, `subject "absent": not found`)
	t.want(produce+" --value-subject= -f good", exitUsage, "the name is empty")
	t.want(produce+" --value-subject t-value --key-version 1 -f good", exitUsage, "no effect without --key-subject")
	t.want(produce+" -f good", exitUsage, "no effect without --value-subject")
	t.want("produce t --value-subject t-value -f good", exitUsage, "needs --schema-registry")
}

func TestProduceEncodesJSONWithAFile(outer *testing.T) {
	outer.Chdir(outer.TempDir())
	t := transactionTest{outer, brokertest.Start(outer, 1).Addr(1)}
	const payment = `{"type":"record","name":"P","fields":[{"name":"cents","type":"long"}]}`
	registry := fakeregistry.Start(outer)
	id := registry.Register("framed-value", fakeregistry.Schema{Text: payment})
	for name, text := range map[string]string{
		"p.avsc":   payment,
		"k.proto":  `syntax = "proto3"; message Other {} message K { int32 id = 1; }`,
		"values":   "\n" + `{"cents":5}` + "\n",
		"keyed":    `{"id":7}|{"cents":6}`,
		"rounding": `{"cents":0.5}`,
	} {
		t.must(os.WriteFile(name, []byte(text), 0o600))
	}
	t.want("topic create bare --partitions 1", 0, "created")
	t.want("topic create framed --partitions 1", 0, "created")

	const bare, keys = "produce bare --value-schema-file p.avsc", " --key-schema-file k.proto --key-message K"
	t.want(bare+" -f values", 0, "as avro without a schema ID")
	t.want(bare+keys+" -K | -f keyed", 0, "each key as protobuf")
	t.want(bare+" -f rounding", exitFailure, `line 1: value: .*field "cents".*nothing was sent`)
	t.want("consume bare -e -f %k=%s; --value-schema-file p.avsc --value-prefix none"+keys, 0, `^={"cents":5};{"id":7}={"cents":6};$`)

	t.want(fmt.Sprint("produce framed -f values --value-schema-file p.avsc --value-schema-id ", id), 0, "which is not checked")
	t.want("consume framed -e -f %s --schema-registry "+registry.URL, 0, `^{"cents":5}$`)

	for flags, want := range map[string]string{
		"--value-schema-file=":                            "a file is required",
		"--value-schema-file absent.avsc":                 "no such file",
		"--value-schema-file k.proto":                     "choose it with --value-message",
		"--value-schema-file p.avsc --value-subject s":    "mutually exclusive",
		"--value-schema-file p.avsc --value-version 1":    "no effect without --value-subject",
		"--value-schema-file p.avsc --value-schema-id -1": "at least 0",
		"--value-schema-id 1":                             "no effect without --value-schema-file",
		"--value-message K":                               "no effect without --value-subject or --value-schema-file",
	} {
		t.want("produce bare -f values "+flags, exitUsage, want)
	}
}

func TestConsumeLeavesRawKeysAsTheyAre(outer *testing.T) {
	t := transactionTest{outer, brokertest.Start(outer, 1).Addr(1)}
	registry := fakeregistry.Start(outer)
	t.want("topic create t --partitions 1", 0, "created")
	long := binary.BigEndian.AppendUint64(nil, 1<<24+1)
	kafkatest.ProduceTogether(outer, t.addr, &kgo.Record{Topic: "t", Key: long, Value: fakeregistry.Payment{ID: "p"}.Avro()})

	consume := "consume t -e -f %K:%s --schema-registry " + registry.URL
	t.want(consume, exitFailure, "needs --raw-keys")
	t.want(consume+" --raw-keys", 0, `^8:{"id":"p"`)
	t.want(consume+" --text absent", exitFailure, "needs --raw-keys")
	t.want(consume+" --text absent --raw-keys", 0, "^$")
	t.want(consume+" --raw-keys --key-schema-file k.avsc", exitUsage, "mutually exclusive")
}
