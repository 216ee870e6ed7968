package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const apiVersionsKey = 18

// New clients could not connect at all: their first request had a version that the broker did not know, and it closed the
// connection, or answered in an encoding that they could not read (streamnative/kop pull 176, apache/kafka pull 17967). Right is: an
// answer in the encoding of version 0 that tells which versions there are, and the connection goes on.
func TestNewerApiVersions(t *testing.T) {
	c := dial(t, sharedBroker(t))
	for _, version := range []int16{5, 99, 32767} {
		frame := []byte{0, 0, 0, 0, 0, apiVersionsKey, byte(version >> 8), byte(version), 0, 0, 0, 7, 0, 1, 'x', 0} // a client id, no tags
		frame = append(frame, "\x05kgo9\x029 and what nobody knows yet"...)
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		if err := c.SendRaw(frame); err != nil {
			t.Fatal(err)
		}
		answer, err := c.ReceiveFrame()
		if err != nil {
			t.Fatal(err)
		}
		read := kmsg.NewPtrApiVersionsResponse()
		if err := read.ReadFrom(answer[4:]); err != nil || binary.BigEndian.Uint32(answer) != 7 || !bytes.Equal(read.AppendTo(nil), answer[4:]) {
			t.Fatalf("v%d: answer %x, %v", version, answer, err)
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

// Brokers advertised what they could not read, or answered in a form of another version (estuary/flow issue 2684). Right is: for each
// version of each API that is advertised, a well-formed request gets an answer of exactly that version. What is asked follows from
// the protocol's own definitions, so an API that is added is asked, too.
func TestAdvertisedVersionsAreServed(t *testing.T) {
	b := sharedBroker(t)
	c := dial(t, b)
	versions, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](c, kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		t.Fatal(err)
	}
	asked := 0
	for _, k := range versions.ApiKeys {
		topic := newTopic(t, c, 1) // which some of the requests delete
		for version := k.MinVersion; version <= k.MaxVersion; version++ {
			for _, form := range []filling{{}, {lists: true}, {lists: true, nullable: true}} {
				req := kmsg.RequestForKey(k.ApiKey)
				if req == nil || version > req.MaxVersion() {
					t.Fatalf("API %d version %d is advertised, and not in the protocol", k.ApiKey, version)
				}
				req.SetVersion(version)
				form.topic = topic
				form.fill(reflect.ValueOf(req).Elem())
				if err := answersExactly(c, req); err != nil {
					t.Errorf("API %d (%T) version %d, filled %+v: %v", k.ApiKey, req, version, form, err)
					c = dial(t, b)
				}
				asked++
			}
		}
	}
	if asked < 300 {
		t.Errorf("only %d requests", asked)
	}
}

// filling is how a request is filled in.
type filling struct {
	topic    rawclient.Topic
	lists    bool // lists have an element
	nullable bool // what may be null is not
}

// fill fills in all that stands for a name or an id, through all levels.
func (f filling) fill(v reflect.Value) {
	for i := range v.NumField() {
		field, name := v.Field(i), v.Type().Field(i).Name
		switch {
		case name == "UnknownTags" || name == "Version":
		case name == "Acks":
			field.SetInt(-1) // with 0 there is no answer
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

func (f filling) fillOne(v reflect.Value) {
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

// answersExactly sends a request; the answer must be what its version is when it is written again.
func answersExactly(c *rawclient.Client, req kmsg.Request) error {
	frame, correlation := c.Frame(req)
	if err := c.SendRaw(frame); err != nil {
		return err
	}
	answer, err := c.ReceiveFrame()
	if err != nil {
		return err
	}
	resp := req.ResponseKind()
	head := 4
	if resp.IsFlexible() && req.Key() != apiVersionsKey {
		head++
	}
	if len(answer) < head || binary.BigEndian.Uint32(answer) != uint32(correlation) {
		return fmt.Errorf("answer %x to %d", answer, correlation)
	}
	if err := resp.ReadFrom(answer[head:]); err != nil {
		return fmt.Errorf("answer %x: %w", answer, err)
	}
	if again := resp.AppendTo(nil); !bytes.Equal(again, answer[head:]) {
		return fmt.Errorf("answer\n%x is read as\n%x", answer[head:], again)
	}
	return nil
}
