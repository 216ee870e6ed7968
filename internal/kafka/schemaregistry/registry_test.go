package schemaregistry

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"net/http"
	"os"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

var registryURL = flag.String("schema-registry", "", "`URL` of a registry for TestRecordsOfConfluentSerializers, "+
	"in which it may create subjects (default: a fake registry)")

// serialized has the JSON of each record that testdata/generate.py writes.
var serialized = map[string]string{
	"avro": `{"id":"00012340-0000-0000-0000-000000000000","big":-9223372036854775808,"amount":12345678901234567890123.50,` +
		`"fee":-0.0125,"at":"2024-02-29T23:59:58.123456Z","born":"1969-12-31T23:59:59.5Z","day":"2024-02-29","time":"08:05:00.25",` +
		`"state":"PAID","tags":{"a":1,"é":"x","n":null},"rate":0.1,"ok":true,"raw":"AP8=","parent":{"next":{"next":null}}}`,
	"avro reference": `{"customer":{"id":7,"email":null},"others":[{"id":8,"email":"a@example.com"}]}`,
	"avro string":    `"pay-17"`,
	"avro bytes":     `"YWJj"`,
	"json":           `{"id":9223372036854775807,"name":"é","list":[1,null]}`,
	"protobuf": `{"payer":{"id":7,"full_name":"Zoë"},"amount":-5,"big":18446744073709551615,"delta":-3,"state":"PAID",` +
		`"parts":[1,-1,300],"others":{"b":{"id":8,"full_name":""}},"tip":0,"created_at":"2024-02-29T23:59:58.123456Z",` +
		`"took":"-1.5s","memo":"","extra":{"k":[1.5,null,{"x":true}]},` +
		`"detail":{"type_url":"type.googleapis.com/shop.Party","value":{"id":9,"full_name":""}},` +
		`"rate":1e-09,"raw":"AP8=","low":-9223372036854775808,"card":0}`,
	"protobuf defaults": `{"payer":null,"amount":0,"big":0,"delta":0,"state":"NEW","parts":[],"others":{},"tip":null,` +
		`"created_at":null,"took":null,"memo":null,"extra":null,"detail":null,"rate":0,"raw":"","low":0}`,
	"protobuf second message": `{"flags":{"-1":true}}`,
	"protobuf nested message": `{"sku":"x"}`,
}

// The schemas are registered through the REST API, so this test works with any registry.
func TestRecordsOfConfluentSerializers(t *testing.T) {
	url := *registryURL
	if url == "" {
		url = fakeregistry.Start(t).URL
	}
	var fixtures struct {
		Schemas []struct {
			Subject string
			fakeregistry.Schema
		}
		Records map[string]struct{ Subject, Payload string }
	}
	text, err := os.ReadFile("testdata/serializers.json")
	if err == nil {
		err = json.Unmarshal(text, &fixtures)
	}
	if err != nil {
		t.Fatal(err)
	}
	ids := make(map[string]int32)
	for _, s := range fixtures.Schemas {
		for i := range s.References {
			s.References[i].Subject = "oncemq-test." + s.References[i].Subject
		}
		ids[s.Subject] = register(t, url, "oncemq-test."+s.Subject, s.Schema)
	}
	d, err := New(Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for name, want := range serialized {
		record := fixtures.Records[name]
		payload, _ := hex.DecodeString(record.Payload)
		checkDecode(t, name, d, fakeregistry.Frame(ids[record.Subject], payload), want)
	}
	if _, err := d.Decode(t.Context(), valueOf(fakeregistry.Frame(1<<30, nil))); !errors.Is(err, ErrUnknownSchema) {
		t.Errorf("an unknown ID: got the error %v, want ErrUnknownSchema", err)
	}
}

func register(t *testing.T, url, subject string, s fakeregistry.Schema) int32 {
	t.Helper()
	body, _ := json.Marshal(s)
	response, err := http.Post(url+"/subjects/"+subject+"/versions", "application/vnd.schemaregistry.v1+json", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var registered struct{ ID int32 }
	if body, _ = io.ReadAll(response.Body); json.Unmarshal(body, &registered) != nil || registered.ID == 0 {
		t.Fatalf("register %s: %s %s", subject, response.Status, body)
	}
	return registered.ID
}
