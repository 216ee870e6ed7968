package fakeregistry

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// The schema IDs of the samples in every Registry, and an ID that no Registry has.
const (
	AvroID     = 1
	ProtobufID = 2
	JSONID     = 3
	UnknownID  = 999999
)

const avroSchema = `{"type": "record", "name": "Payment", "namespace": "shop", "fields": [
	{"name": "id", "type": "string"},
	{"name": "customer", "type": {"type": "record", "name": "Customer", "fields": [{"name": "id", "type": "long"}]}},
	{"name": "amount", "type": "long"},
	{"name": "note", "type": ["null", "string"]}]}`

const protobufSchema = `syntax = "proto3";
package shop;
message Payment {
  message Customer { int64 id = 1; }
  string id = 1;
  Customer customer = 2;
  int64 amount = 3;
  string note = 4;
}`

// Payment is a sample record. All its formats decode to Decoded.
type Payment struct {
	ID               string
	Customer, Amount int64
	Note             string
}

// Decoded returns JSON such as {"id":"p-1","customer":{"id":7},"amount":1250,"note":""}.
func (p Payment) Decoded() string {
	return fmt.Sprintf(`{"id":%s,"customer":{"id":%d},"amount":%d,"note":%s}`, quote(p.ID), p.Customer, p.Amount, quote(p.Note))
}

// Avro returns p in the wire format, with AvroID.
func (p Payment) Avro() []byte {
	b := append(binary.AppendVarint(nil, int64(len(p.ID))), p.ID...)
	for _, n := range []int64{p.Customer, p.Amount, 1, int64(len(p.Note))} { // 1 is the union's branch
		b = binary.AppendVarint(b, n)
	}
	return Frame(AvroID, append(b, p.Note...))
}

// Protobuf returns p in the wire format, with ProtobufID.
func (p Payment) Protobuf() []byte {
	customer := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(p.Customer))
	b := []byte{0} // the first message
	b = protowire.AppendString(protowire.AppendTag(b, 1, protowire.BytesType), p.ID)
	b = protowire.AppendBytes(protowire.AppendTag(b, 2, protowire.BytesType), customer)
	if p.Amount != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, 3, protowire.VarintType), uint64(p.Amount))
	}
	return Frame(ProtobufID, protowire.AppendString(protowire.AppendTag(b, 4, protowire.BytesType), p.Note))
}

// JSON returns p in the wire format, with JSONID.
func (p Payment) JSON() []byte { return Frame(JSONID, []byte(p.Decoded())) }

func quote(text string) []byte {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // a string always encodes
	return bytes.TrimSpace(b.Bytes())
}
