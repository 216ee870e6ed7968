package api_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/oncemq/oncemq/internal/server/request"
)

// The result of each record is written as its error code, or as PARTITION@OFFSET. So "1@0" was
// stored in partition 1 at offset 0, "=1@0" is a duplicate of the record there, and "!1@0" is a
// conflict with it.

func gzipped(t *testing.T, text string) string {
	t.Helper()
	var out strings.Builder
	w := gzip.NewWriter(&out)
	_, err := io.WriteString(w, text)
	must(t, err)
	must(t, w.Close())
	return out.String()
}

func TestCompressedBodies(t *testing.T) {
	t.Parallel()
	const topic, record = "gzip", `{"value":"v"}` + "\n"
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}})
	small := gzipped(t, record)
	badChecksum := small[:len(small)-8] + "\x00\x00\x00\x00" + small[len(small)-4:]

	for path, kind := range map[string]string{batchPath(topic): linesType, "/v1/topics/" + topic + "/records": "application/json"} {
		for _, tc := range []struct {
			name, encoding, body string
			status               int
			message              string
		}{
			{"small", "gzip", small, 200, `"offset"`},
			{"large", "X-GZIP", gzipped(t, strings.Repeat(" ", 1<<20)+record), 200, `"offset"`},
			{"joined", "gzip", gzipped(t, record[:5]) + gzipped(t, record[5:]), 200, `"offset"`},
			{"identity", "identity", record, 200, `"offset"`},
			{"unannounced", "", small, 400, "invalid UTF-8"},
			{"plain", "gzip", record, 400, "cannot be decompressed"},
			{"cut", "gzip", small[:len(small)-1], 400, "cannot be decompressed"},
			{"corrupt", "gzip", badChecksum, 400, "cannot be decompressed"},
			{"too large", "gzip", gzipped(t, record+strings.Repeat(" ", 8<<20)), 413, "after decompression"},
			{"other", "zstd", small, 415, "must be gzip"},
			{"charset", "UTF-8", "{", 400, "invalid body"},
			{"twice", "gzip, gzip", gzipped(t, small), 415, "must be gzip"},
		} {
			got := c.do(t, "POST", path, tc.body, "Content-Type", kind, "Content-Encoding", tc.encoding)
			if got.status != tc.status || !strings.Contains(string(got.body), tc.message) || tc.status == 415 && got.header.Get("Accept-Encoding") != "gzip" {
				t.Errorf("%s to %s: %d %s, want %d and %q", tc.name, path, got.status, got.body, tc.status, tc.message)
			}
		}
	}
	c.wantValues(t, topic, "", "v v v v v v v v")

	// These bodies have no Content-Length. The first has only empty blocks.
	for status, body := range map[int]io.Reader{
		http.StatusRequestEntityTooLarge: strings.NewReader(small[:10] + strings.Repeat("\x00\x00\x00\xff\xff", 2<<20)),
		http.StatusRequestTimeout:        io.MultiReader(strings.NewReader(small[:15]), iotest.ErrReader(io.ErrUnexpectedEOF)),
	} {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(request.WithSession(t.Context(), anonymous), "POST", batchPath(topic), io.MultiReader(body))
		r.Header = http.Header{"Content-Type": {linesType}, "Content-Encoding": {"gzip"}}
		if c.api.ServeHTTP(w, r); w.Code != status {
			t.Errorf("status %d, want %d: %s", w.Code, status, w.Body)
		}
	}
}

func TestRecordsKeepTheirTimestamps(t *testing.T) {
	t.Parallel()
	const topic = "timestamps"
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "message.timestamp.after.max.ms=3600000", "retention.ms=-1")
	now := time.Now().UnixMilli()
	at := func(ts any) string { return fmt.Sprintf(`{"value":"v","ts":%v}`+"\n", ts) }

	c.wantBatch(t, topic, 422, "0@0 0@1 INVALID_TIMESTAMP 0@2 0@3", at(now-5), at(1), at(now+48*3600_000), at(-1), at("null"))
	got := c.do(t, "POST", "/v1/topics/"+topic+"/records", at(1769817600))
	if got.want(t, 200, nil); !strings.Contains(string(got.body), "not seconds") {
		t.Errorf("no warning about seconds in %s", got.body)
	}
	for _, ts := range []any{now * 1000, 1.5, `"2026-01-01"`} {
		c.do(t, "POST", "/v1/topics/"+topic+"/records", at(ts)).wantError(t, 400, "INVALID_REQUEST")
	}

	records := c.readPage(t, topic, "partition=0").Records
	for i, want := range []int64{now - 5, 1, -1, now, 1769817600} {
		if ts := records[i].Timestamp; ts != want && (want != now || ts < now) {
			t.Errorf("record %d has ts %d, want %d", i, ts, want)
		}
	}
}

func TestDownloadCanBePostedAsABatch(t *testing.T) {
	t.Parallel()
	c := shared(t)
	c.recordTopic(t, "copy-source", [][]int32{{1}, {2}})
	c.recordTopic(t, "copy-same", [][]int32{{1}, {2}})
	c.recordTopic(t, "copy-smaller", [][]int32{{1}}, "dedup.by=header")
	c.wantBatch(t, "copy-source", 200, "1@0 1@1",
		`{"partition":1,"key":{"base64":"/w=="},"value":{"a": 1.0},"headers":{"idempotency-key":"a","h":null}}`+"\n",
		`{"partition":1,"key":"","value":null,"headers":{"idempotency-key":"b"}}`)
	download := func(topic string) string {
		return string(c.do(t, "GET", "/v1/topics/"+topic+"/search/download?header=idempotency-key", "").body)
	}
	post := func(path, body string) response { return c.do(t, "POST", path, body, "Content-Type", linesType) }
	file := download("copy-source")

	post(batchPath("copy-same")+"?keep_partitions=true", file).want(t, 200, nil)
	if got := download("copy-same"); got != strings.ReplaceAll(file, "copy-source", "copy-same") {
		t.Errorf("the copy of\n%s is\n%s", file, got)
	}

	message := post(batchPath("copy-smaller"), file+`{"error":{"code":"X","message":"y"}}`).wantError(t, 400, "INVALID_REQUEST")
	if !strings.Contains(message, "line 3: ") || !strings.Contains(message, "incomplete") {
		t.Errorf("a failed download gets %q", message)
	}
	c.wantBatch(t, "copy-smaller", 200, "0@0 0@1", strings.SplitAfterN(file, "\n", 2)...)
	got := post(batchPath("copy-smaller"), file+`{"unexamined":1,"warnings":["w"]}`)
	if got.want(t, 200, nil); !strings.Contains(string(got.body), "may lack some matches") || !strings.Contains(string(got.body), `"duplicates":2`) {
		t.Errorf("a download with warnings gets %s", got.body)
	}

	first, _, _ := strings.Cut(file, "\n")
	c.wantStored(t, "copy-smaller", first, 0, true)
	c.wantStored(t, "copy-smaller", `{"payload":"v","idempotency_key":"c"}`, 2, false)
	c.wantStored(t, "copy-smaller", `{"value":"v","idempotency_key":"c"}`, 2, true, keyHeader, "c")
}
