package search

import (
	"bufio"
	"bytes"
	"runtime"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// collectMatch passes one record to a download.
func collectMatch(t *testing.T, d *matchDownload, b []byte) {
	t.Helper()
	h, err := batch.CheckCompacted(b)
	if err != nil {
		t.Fatal(err)
	}

	for r, err := range record.All(b[batch.HeaderSize:], h) {
		if err != nil {
			t.Fatal(err)
		}
		keep, err := d.collect(t.Context(), nil, 0, &recordclient.Entry{Record: r, Batch: &h})
		if err != nil {
			t.Fatal(err)
		}
		keep()
	}
}

func oneRecord(key, value []byte) []byte {
	b := record.Append(make([]byte, batch.HeaderSize), 0, key, value)
	batch.PutHeader(b, 1, 1)
	batch.SetOffsetAndTerm(b, 0, 1)
	return b
}

func TestDownloadedLineIsThatOfConsume(t *testing.T) {
	schemas, _ := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: fakeregistry.New()})
	defer schemas.Close()
	valid, unknown := fakeregistry.Payment{Note: "<é>&\x1b\x7f\u202e"}.Avro(), fakeregistry.Frame(fakeregistry.UnknownID, nil)
	for _, r := range [][2][]byte{{nil, []byte("<a&b>\n")}, {{0xff}, nil}, {{}, valid}, {valid, unknown}} {
		d := &matchDownload{searcher: searcher{Query: Query{Schemas: schemas}}, room: 1 << 20}
		collectMatch(t, d, oneRecord(r[0], r[1]))
		var got bytes.Buffer
		out := bufio.NewWriter(&got)
		d.matches[0].WriteLine(out, "t")
		want := recordjson.Line{Topic: "t", TimestampType: "create", Timestamp: d.matches[0].Source.Timestamp, Key: r[0], Payload: r[1]}
		want.DecodedKey, _ = recordjson.Decode(t.Context(), schemas, schemaregistry.NewRecord("t", r[0], nil, nil).Key)
		want.DecodedValue, _ = recordjson.Decode(t.Context(), schemas, schemaregistry.NewRecord("t", nil, r[1], nil).Value)
		if out.Flush(); got.String() != string(want.Append(nil)) {
			t.Errorf("got %s, want %s", &got, want.Append(nil))
		}
	}
}

// As a line, this record takes six times its size.
func TestDownloadAllocatesOnlyWhatItHasRoomFor(t *testing.T) {
	const size = 4 << 20
	b := oneRecord(nil, bytes.Repeat([]byte{1}, size))
	for room, want := range map[int]int{size / 2: 0, 2 * size: 1} {
		d := &matchDownload{room: room}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		collectMatch(t, d, b)
		runtime.ReadMemStats(&after)
		if allocated := int(after.TotalAlloc - before.TotalAlloc); allocated > room || len(d.matches) != want {
			t.Errorf("room for %d bytes: allocated %d for %d matches, want %d matches", room, allocated, len(d.matches), want)
		}
	}
}
