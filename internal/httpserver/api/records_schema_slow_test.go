//go:build integration || race

package api_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// Each item of the schema takes 4 bytes, and 1 KB as JSON.
func TestDecodedTextCountsTowardAPage(t *testing.T) {
	t.Parallel()
	c, registry := withRegistry(t)
	id := registry.Register("wide", fakeregistry.Schema{
		Text: `{"type":"array","items":{"type":"record","name":"R","fields":[{"name":"` + strings.Repeat("n", 1000) + `","type":{"type":"fixed","name":"F","size":4}}]}}`,
	})
	items := func(n int64) []byte { // and the zero that ends an array
		return fakeregistry.Frame(id, append(binary.AppendVarint(nil, n), make([]byte, 4*n+1)...))
	}
	small, large := items(10), items(1100)
	s := c.newScript(t, "expanded", [][]int32{{1}})
	s.produce(0, append(slices.Repeat([]string{string(small)}, 140), string(large), string(small))...)

	if page := c.readPage(t, s.topic, "limit=1000"); len(page.Records) > 128 || !page.More || !page.Records[0].DecodedValue.Truncated || page.Records[0].Truncated {
		t.Errorf("%d previews of 8 KiB, more = %v, the first: %.200s", len(page.Records), page.More, asJSON(t, page.Records[0]))
	}
	previews := c.readAll(t, s.topic, 1000)
	var consumed []render.Preview
	pages := s.drain("limit=1000&decode=true")
	for _, page := range pages {
		consumed = append(consumed, page.Records...)
	}
	for _, records := range [][]render.Preview{previews, consumed} {
		if len(records) != 142 || records[141].Offset != 141 {
			t.Fatalf("%d records, want each of 142 once", len(records))
		}
	}
	whole := c.do(t, "GET", "/v1/topics/expanded/partitions/0/records/140/value?decode=true", "").body
	if len(pages) != 4 || len(whole) < 1<<20 || !json.Valid(whole) || !bytes.Equal(consumed[140].DecodedValue.JSON, whole) {
		t.Errorf("%d pages, and %d and %d bytes for the large record", len(pages), len(whole), len(consumed[140].DecodedValue.JSON))
	}
}
