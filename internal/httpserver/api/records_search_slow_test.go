//go:build integration || race

package api_test

import (
	"encoding/json"
	"errors"
	"io"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// checkTransactionalSearch searches the log of checkTransactionalRecords.
func checkTransactionalSearch(t *testing.T, c *cluster) {
	c.wantMatches(t, "t", "limit=1", "", "committed2 committed4", "skipped offsets 7 to 8 of partition 0: a transaction is open")
	c.wantMatches(t, "t", "to=7", "", "committed2 committed4")
	c.wantMatches(t, "t", "limit=1&isolation_level=read_uncommitted", "", "aborted0 aborted6 committed2 committed4 open7")
}

// blockedResponse is a client that reads nothing of a body until resume is closed.
type blockedResponse struct {
	*httptest.ResponseRecorder
	blocked chan<- struct{}
	resume  <-chan struct{}
}

func (b blockedResponse) Write(p []byte) (int, error) {
	if len(p) > 0 {
		select {
		case b.blocked <- struct{}{}:
			<-b.resume
		case <-b.resume:
		}
	}
	return b.ResponseRecorder.Write(p)
}

func TestSearchDownloadIsWholeOrVisiblyBroken(t *testing.T) {
	t.Parallel()
	c := newSearchAPI(t, nil)
	const topic, path = "search-download", "/v1/topics/search-download/search/download"
	c.recordTopic(t, topic, [][]int32{{1}, {2}}, "retention.ms=-1")
	long := strings.Repeat("\x01", 300<<10) // above the 256 KiB of a download
	first := valueRecord(0, "a", 5)
	first.Key, first.Headers = []byte{0xff}, []kgo.RecordHeader{{Key: "h"}}
	c.sendBatches(t, topic, []*kgo.Record{first, valueRecord(0, long, 6), valueRecord(0, "b", 7), valueRecord(1, "c", 8)})

	r := c.do(t, "GET", path+"?header=h", "")
	const want = `{"topic":"search-download","partition":0,"offset":0,"tstype":"create","ts":5,"headers":["h",null],"key":{"base64":"/w=="},"payload":"a"}` + "\n"
	if string(r.body) != want || !strings.HasPrefix(r.header.Get("Content-Disposition"), "attachment") {
		t.Errorf("download = %.300s with headers %v, want %s", r.body, r.header, want)
	}
	c.do(t, "GET", path+"?text=absent", "").want(t, 200, nil)

	// These would have all the turns of their caller if a slow client held one.
	blocked, resume, bodies := make(chan struct{}), make(chan struct{}), make(chan string)
	queries := []string{"", "?from=2", "?from=2", "?from=2"}
	for _, query := range queries {
		go func() {
			w := blockedResponse{httptest.NewRecorder(), blocked, resume}
			ctx := request.WithSession(t.Context(), request.NewHTTPSession(security.Anonymous, netip.MustParseAddr("127.0.0.1")))
			c.api.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", path+query, nil))
			bodies <- w.Body.String()
		}()
		<-blocked
	}
	c.wantMatches(t, topic, "text=c", "", "c")
	close(resume)
	var values []string
	for range queries {
		for text := range strings.Lines(<-bodies) {
			var line recordjson.Line
			must(t, json.Unmarshal([]byte(text), &line))
			values = append(values, string(line.Payload))
		}
	}
	if slices.Sort(values); !slices.Equal(values, []string{long, "a", "b", "b", "b", "b", "c"}) {
		t.Errorf("values %.20q, want the 4 of the topic and b of each other download", values)
	}

	c.cutOff(2)
	resp, err := c.http.Get(c.url + path + "?text=a")
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if !errors.Is(err, io.ErrUnexpectedEOF) || !strings.HasPrefix(string(body), want+`{"error":{"code":"SEARCH_STALLED"`) {
		t.Errorf("without node 2: %.600s and error %v, want a match, an error and no end of the body", body, err)
	}
}
