"""Prints serializers.json: records written by Confluent's Python serializers, with their schemas.

    pip install 'confluent-kafka[avro,protobuf,json]' grpcio-tools
    python generate.py URL_OF_AN_EMPTY_REGISTRY > serializers.json

The schemas are listed as the registry returns them, each after its references.
"""
import datetime as dt, decimal, json, pathlib, subprocess, sys, tempfile, uuid

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

client, schemas, records = SchemaRegistryClient({"url": sys.argv[1]}), {}, {}
when = dt.datetime(2024, 2, 29, 23, 59, 58, 123456, dt.timezone.utc)


def collect(subject):
    reader = SchemaRegistryClient({"url": sys.argv[1]})  # without a cache
    s = reader.get_version(subject, 1).schema
    references = [{"name": r.name, "subject": r.subject, "version": 1} for r in s.references or []]
    for r in references:
        collect(r["subject"])
    schemas[subject] = {"subject": subject, "schemaType": s.schema_type, "schema": s.schema_str, "references": references}


def write(name, topic, serializer, value):
    data = serializer(value, SerializationContext(topic, MessageField.VALUE))
    collect(topic + "-value")
    records[name] = {"subject": topic + "-value", "payload": data[5:].hex()}


def record(name, **fields):
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": [{"name": k, "type": v} for k, v in fields.items()]})


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name, **more}


client.register_schema("customer", Schema(record("Customer", id="long", email=["null", "string"]), "AVRO"))
write("avro reference", "orders", AvroSerializer(client, Schema(
    record("Order", customer="shop.Customer", others={"type": "array", "items": "shop.Customer"}), "AVRO",
    [SchemaReference("shop.Customer", "customer", 1)])),
    {"customer": {"id": 7, "email": None}, "others": [{"id": 8, "email": "a@example.com"}]})
write("avro", "payments", AvroSerializer(client, record(
    "Payment", id=logical("string", "uuid"), big="long", amount=logical("bytes", "decimal", precision=30, scale=2),
    fee=logical("fixed", "decimal", size=8, precision=10, scale=4) | {"name": "Fee"},
    at=logical("long", "timestamp-micros"), born=logical("long", "timestamp-millis"), day=logical("int", "date"),
    time=logical("int", "time-millis"), state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
    tags={"type": "map", "values": ["null", "int", "string"]}, rate="float", ok="boolean", raw="bytes",
    parent=["null", {"type": "record", "name": "Link", "fields": [{"name": "next", "type": ["null", "Link"]}]}])), {
    "id": uuid.UUID(int=0x1234 << 100), "big": -2**63, "amount": decimal.Decimal("12345678901234567890123.50"),
    "fee": decimal.Decimal("-0.0125"), "at": when, "born": dt.datetime(1969, 12, 31, 23, 59, 59, 500000, dt.timezone.utc),
    "day": when.date(), "time": dt.time(8, 5, 0, 250000), "state": "PAID", "tags": {"a": 1, "é": "x", "n": None},
    "rate": 0.1, "ok": True, "raw": b"\x00\xff", "parent": {"next": {"next": None}}})
write("avro string", "names", AvroSerializer(client, '"string"'), "pay-17")
write("avro bytes", "blobs", AvroSerializer(client, '"bytes"'), b"abc")
write("json", "events", JSONSerializer('{"title": "Event", "type": "object"}', client), {"id": 2**63 - 1, "name": "é", "list": [1, None]})

directory = pathlib.Path(tempfile.mkdtemp())
(directory / "party.proto").write_text('syntax = "proto3"; package shop; message Party { int64 id = 1; string full_name = 2; }')
(directory / "transfer.proto").write_text('''syntax = "proto3"; package shop;
import "party.proto"; import "google/protobuf/any.proto"; import "google/protobuf/duration.proto";
import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
message Transfer {
  Party payer = 1; int64 amount = 2; uint64 big = 3; sint32 delta = 4; State state = 5; repeated int32 parts = 6;
  map<string, Party> others = 7; oneof method { string iban = 8; int32 card = 9; } optional int32 tip = 10;
  google.protobuf.Timestamp created_at = 11; google.protobuf.Duration took = 12; google.protobuf.StringValue memo = 13;
  google.protobuf.Struct extra = 14; google.protobuf.Any detail = 15; double rate = 16; bytes raw = 17; sfixed64 low = 18;
}
message Batch { map<int32, bool> flags = 1; message Item { string sku = 1; } }
enum State { NEW = 0; PAID = 1; }''')
subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "party.proto", "transfer.proto"], cwd=directory, check=True)
sys.path.append(str(directory))
import party_pb2, transfer_pb2 as pb

full = pb.Transfer(payer={"id": 7, "full_name": "Zoë"}, amount=-5, big=2**64 - 1, delta=-3, state="PAID", parts=[1, -1, 300],
                   others={"b": {"id": 8}}, card=0, tip=0, created_at=when, took=dt.timedelta(seconds=-1.5), memo={"value": ""},
                   extra={"k": [1.5, None, {"x": True}]}, rate=1e-9, raw=b"\x00\xff", low=-2**63)
full.detail.Pack(party_pb2.Party(id=9))
for name, message in {"protobuf": full, "protobuf defaults": pb.Transfer(), "protobuf second message": pb.Batch(flags={-1: True}),
                      "protobuf nested message": pb.Batch.Item(sku="x")}.items():
    write(name, "transfers", ProtobufSerializer(type(message), client), message)

json.dump({"schemas": list(schemas.values()), "records": records}, sys.stdout, indent=1)
print()
