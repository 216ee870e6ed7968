package search

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakeleader"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// interruptingRegistry calls a function before it responds.
type interruptingRegistry struct{ interrupt func() }

func (r interruptingRegistry) RoundTrip(request *http.Request) (*http.Response, error) {
	r.interrupt()
	return fakeregistry.New().RoundTrip(request)
}

// The node has so little memory that others need what the search holds. They arrive while the search
// is within a record, after its turn has expired: the lookup of the record's schema arranges that.
func TestSearchGivesUpALargeRecordForOthers(t *testing.T) {
	ones := `{"a":[` + strings.Repeat("1,", 200_000) + `1]}`
	b := record.Append(make([]byte, batch.HeaderSize), 0, make([]byte, record.UsualBytesMax), fakeregistry.Frame(fakeregistry.JSONID, []byte(ones)))
	batch.PutHeader(b, 1, 1)
	b = codectest.Codecs[1].Compress(b)
	batch.SetOffsetAndTerm(b, 0, 1)
	h, _ := batch.ParseHeader(b)

	for event, want := range map[string]error{"nothing": nil, "producer": errGaveWay, "read": errGaveWay, "hang-up": context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			shared := request.NewDecompressors(memlimit.Plan{})
			source := scan.NewSource(1, 16<<20, shared, time.Now)
			caller := &scan.Caller{Dial: fakeleader.Dial(t, b)}
			ctx, hangUp := context.WithCancel(t.Context())
			defer hangUp()

			done := make(chan error, 1)
			other := func() (err error) {
				switch event {
				case "producer":
					err = shared.Decompress(nil, b, h, func([]byte) error { return nil })
				case "read":
					sc := source.NewScanner(caller, false)
					defer sc.Close()
					err = sc.Find(t.Context(), "t", 0, 0, func(*recordclient.Span, *recordclient.Entry) bool { return false })
				}
				return err
			}
			schemas, _ := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: interruptingRegistry{func() {
				go func() { done <- other() }()
				time.Sleep(2 * cpuTurnMax)
			}}})
			defer schemas.Close()
			if event == "hang-up" {
				time.AfterFunc(cpuTurnMax, hangUp)
			}

			filter, _ := recordfilter.New(recordfilter.Spec{Fields: []string{"a=" + strings.Repeat("1", 4000)}}, schemas)
			sp := &recordclient.Span{Until: 1}
			se := &searcher{Query: Query{Filter: filter}, runner: NewRunner(source, 1<<20, nil), caller: caller}
			s := se.newStep(func(context.Context, *recordclient.Topic, int32, *recordclient.Entry) (keep, error) {
				return nil, errors.New("no match was expected")
			})
			defer s.Close()
			if err := s.begin(ctx); err != nil {
				t.Fatal(err)
			}
			s.at.open = []*recordclient.Span{sp}
			s.scanOpen(ctx)

			if err := <-done; err != nil || !errors.Is(sp.Err, want) || (sp.Next == 1) != (want == nil) || se.unexamined != 0 {
				t.Errorf("%s: span %+v, %d unexamined, and the other's error %v; want the span's error %v", event, sp, se.unexamined, err, want)
			}
		})
	}
}
