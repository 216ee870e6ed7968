//go:build integration

package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const apiVersionsKey = 18

// Regression test for new clients that could not connect because the broker closed the connection,
// or used an unreadable encoding, on an unknown ApiVersions version (streamnative/kop pull 176,
// apache/kafka pull 17967). The broker lists its versions in a v0 response and keeps the
// connection.
func TestUnknownApiVersionsVersionFallsBackToV0(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	for _, version := range []int16{5, 99, 32767} {
		// a client ID, no tags
		frame := []byte{0, 0, 0, 0, 0, apiVersionsKey, byte(version >> 8), byte(version), 0, 0, 0, 7, 0, 1, 'x', 0}
		frame = append(frame, "\x05kgo9\x029 and what nobody knows yet"...)
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		if err := c.SendRaw(frame); err != nil {
			t.Fatal(err)
		}
		resp, err := c.ReceiveFrame()
		if err != nil {
			t.Fatal(err)
		}
		read := kmsg.NewPtrApiVersionsResponse()
		if err := read.ReadFrom(resp[4:]); err != nil || binary.BigEndian.Uint32(resp) != 7 || !bytes.Equal(read.AppendTo(nil), resp[4:]) {
			t.Fatalf("v%d: response = %x, %v", version, resp, err)
		}
		if read.ErrorCode != codeUnsupportedVersion || len(read.ApiKeys) == 0 || read.ApiKeys[0].ApiKey != apiVersionsKey || read.ApiKeys[0].MaxVersion < 4 {
			t.Errorf("v%d: %+v", version, read)
		}
		var first []kmsg.ApiVersionsResponseApiKey
		for known := range read.ApiKeys[0].MaxVersion + 1 {
			req := kmsg.NewPtrApiVersionsRequest()
			req.Version, req.ClientSoftwareName, req.ClientSoftwareVersion = known, "x", "1"
			a, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](c, req)
			if err != nil {
				t.Fatal(err)
			}
			if known == 0 {
				first = a.ApiKeys
			}
			if a.ErrorCode != 0 || len(a.ApiKeys) < 10 || !reflect.DeepEqual(a.ApiKeys, first) {
				t.Errorf("v%d after v%d: %+v", known, version, a)
			}
		}
	}
}

// Regression test for brokers that advertised versions they could not parse, or responded in
// another version (estuary/flow issue 2684). Every advertised version of every API responds to a
// well-formed request in exactly that version. Requests are generated from the protocol
// definitions, so new APIs are covered automatically.
func TestAdvertisedVersionsAreServed(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()}) // the requests have side effects
	c := dial(t, b)
	versions, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](c, kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		t.Fatal(err)
	}
	asked := 0
	for _, k := range versions.ApiKeys {
		topic := newTopic(t, c, 1) // some requests delete the topic
		for version := k.MinVersion; version <= k.MaxVersion; version++ {
			for _, form := range []requestFiller{{}, {lists: true}, {lists: true, nullable: true}} {
				req := kmsg.RequestForKey(k.ApiKey)
				if req == nil || version > req.MaxVersion() {
					t.Fatalf("API %d version %d is advertised but not in the protocol", k.ApiKey, version)
				}
				req.SetVersion(version)
				form.topic = topic
				form.fill(reflect.ValueOf(req).Elem())
				if err := checkResponseEncoding(c, req); err != nil {
					t.Errorf("API %d (%T) version %d, filled %+v: %v", k.ApiKey, req, version, form, err)
					c = dial(t, b)
				}
				asked++
			}
		}
	}
	if asked < 300 {
		t.Errorf("sent only %d requests, want at least 300", asked)
	}
}

// requestFiller fills in the fields of a request.
type requestFiller struct {
	topic    rawclient.Topic
	lists    bool // give each list one element
	nullable bool // set nullable fields
}

// fill recursively sets every name and ID field.
func (f requestFiller) fill(v reflect.Value) {
	for i := range v.NumField() {
		field, name := v.Field(i), v.Type().Field(i).Name
		switch {
		case name == "UnknownTags" || name == "Version":
		case name == "Acks":
			field.SetInt(-1) // acks=0 gets no response
		case field.Type() == reflect.TypeFor[[16]byte]():
			field.Set(reflect.ValueOf(f.topic.ID))
		case field.Kind() == reflect.String:
			field.SetString(f.topic.Name)
		case field.Kind() == reflect.Pointer && f.nullable:
			field.Set(reflect.New(field.Type().Elem()))
			f.fillOne(field.Elem())
		case field.Kind() == reflect.Slice && f.lists:
			field.Set(reflect.MakeSlice(field.Type(), 1, 1))
			f.fillOne(field.Index(0))
		}
	}
}

func (f requestFiller) fillOne(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(f.topic.Name)
	case reflect.Struct:
		if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		f.fill(v)
	}
}

// checkResponseEncoding sends a request and checks that the response re-encodes to the same bytes.
func checkResponseEncoding(c *rawclient.Client, req kmsg.Request) error {
	frame, correlation := c.Frame(req)
	if err := c.SendRaw(frame); err != nil {
		return err
	}
	encoded, err := c.ReceiveFrame()
	if err != nil {
		return err
	}
	resp := req.ResponseKind()
	head := 4
	if resp.IsFlexible() && req.Key() != apiVersionsKey {
		head++
	}
	if len(encoded) < head || binary.BigEndian.Uint32(encoded) != uint32(correlation) {
		return fmt.Errorf("response %x, want correlation ID %d", encoded, correlation)
	}
	if err := resp.ReadFrom(encoded[head:]); err != nil {
		return fmt.Errorf("decode response %x: %w", encoded, err)
	}
	if again := resp.AppendTo(nil); !bytes.Equal(again, encoded[head:]) {
		return fmt.Errorf("response\n%x re-encodes as\n%x", encoded[head:], again)
	}
	return nil
}
