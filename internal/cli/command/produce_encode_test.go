package command

import (
	"os"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestProduceEncodesJSONWithASubject(outer *testing.T) {
	outer.Chdir(outer.TempDir())
	t := transactionTest{outer, brokertest.Start(outer, 1).Addr(1)}
	registry := fakeregistry.Start(outer)
	registry.Register("t-key", fakeregistry.Schema{Text: `"string"`})
	registry.Register("t-value", fakeregistry.Schema{Text: `{"type":"record","name":"P","fields":[{"name":"id","type":"string"},
		{"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}`})
	for name, text := range map[string]string{
		"good":    "\ufeff" + `{"id":"a","amount":40}` + "\r\n\r\n" + `{"id":"b","amount":"0.05"}`,
		"bad":     `{"id":"c","amount":1}` + "\n" + `{"id":"d","amount":0.005}`,
		"records": `{"key":"k","value":{"id":"e","amount":1},"idempotency_key":"e"}` + "\n" + `{"key":"k","value":null}`,
	} {
		t.must(os.WriteFile(name, []byte(text), 0o600))
	}

	t.want("topic create t --partitions 1 --idempotency-keys", 0, "created")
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
