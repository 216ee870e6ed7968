package api_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
)

// The commit of a page is written as PARTITION:FROM>TO for each partition, so "0:1>2" moves the
// committed offset of partition 0 from 1 to 2. FROM is null if the group has no offset there.

type consumedPage struct {
	recordPage
	Commit json.RawMessage
}

// moves describes the commit of a page as PARTITION:FROM>TO.
func (p consumedPage) moves(t *testing.T) string {
	var commit struct {
		Offsets []struct {
			Partition, Offset int64
			From              *int64 `json:"committed_offset"`
		}
	}
	must(t, json.Unmarshal(p.Commit, &commit))
	var moves []string
	for _, o := range commit.Offsets {
		moves = append(moves, fmt.Sprintf("%d:%s>%d", o.Partition, asJSON(t, o.From), o.Offset))
	}
	return strings.Join(moves, " ")
}

// script is a client that consumes a topic as a group.
type script struct {
	*testing.T
	c            *cluster
	group, topic string
}

// newScript creates a topic, and names the group after it.
func (c *cluster) newScript(t *testing.T, topic string, replicas [][]int32, configs ...string) script {
	c.recordTopic(t, topic, replicas, append(configs, "retention.ms=-1")...)
	return script{t, c, topic, topic}
}

// send repeats a request as curl --retry does, which covers coordinators that are still loading.
func (s script) send(method, route, query, body string) (r response) {
	s.Helper()
	eventually(s.T, func() bool {
		r = s.c.do(s.T, method, "/v1/groups/-/"+route+"?group="+url.QueryEscape(s.group)+query, body)
		return r.status < 503
	})
	return r
}

func (s script) get(query string) response {
	s.Helper()
	return s.send("GET", "records", "&topic="+s.topic+"&"+query, "")
}

func (s script) post(page consumedPage) response {
	s.Helper()
	return s.send("POST", "offsets", "", string(page.Commit))
}

// read returns the first page for which all leaders have responded.
func (s script) read(query string) (page consumedPage) {
	s.Helper()
	eventually(s.T, func() bool {
		page = consumedPage{}
		s.get(query).want(s.T, 200, &page)
		return !strings.Contains(fmt.Sprint(page.Warnings), "cannot read partition")
	})
	return page
}

// want reads a page, and checks its sorted values and its commit.
func (s script) want(query, values, moves string) consumedPage {
	s.Helper()
	page := s.read(query)
	if got := strings.Join(slices.Sorted(strings.FieldsSeq(page.values())), " "); got != values || page.moves(s.T) != moves {
		s.Fatalf("?%s: values %q and commit %q, want %q and %q; warnings %q", query, got, page.moves(s.T), values, moves, page.Warnings)
	}
	return page
}

func (s script) commit(page consumedPage) (duplicate bool) {
	s.Helper()
	var result struct{ Duplicate bool }
	s.post(page).want(s.T, 200, &result)
	return result.Duplicate
}

// drain reads and commits until there is no more.
func (s script) drain(query string) (pages []consumedPage) {
	s.Helper()
	for len(pages) == 0 || pages[len(pages)-1].More {
		pages = append(pages, s.read(query))
		s.commit(pages[len(pages)-1])
	}
	return pages
}

func (s script) produce(partition int32, values ...string) {
	s.Helper()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, valueRecord(partition, value, 1000))
	}
	s.c.sendBatches(s.T, s.topic, records)
}

func (s script) lag() int64 {
	s.Helper()
	var g groupPage
	s.c.getWhole(s.T, "/v1/groups/-?group="+url.QueryEscape(s.group), &g)
	return *g.Lag
}

func TestConsumeResumesAtTheCommitAndRejectsLateOnes(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "resumed", [][]int32{{2}, {3}})
	s.group = "resumed/../?"
	s.produce(0, "a", "b")
	s.produce(1, "c", "d")
	s.want("limit=2", "a c", "0:null>1 1:null>1")
	first := s.want("limit=2", "a c", "0:null>1 1:null>1")
	if s.commit(first); !s.commit(first) || !first.More || s.lag() != 2 {
		t.Errorf("more = %v and lag %d, want a duplicate commit, more and a lag of 2", first.More, s.lag())
	}
	second := s.want("partition=1", "d", "1:1>2")
	if s.commit(second); second.More {
		t.Error("more after the last record of the partition")
	}
	s.post(first).wantError(t, 409, "OFFSET_CONFLICT")

	// A commit neither undoes a reset of its partitions, nor touches one that it has not read from.
	third := s.want("", "b", "0:1>2 1:2>2")
	s.c.commitOffsets(t, s.group, s.topic, 0, 0)
	s.post(third).wantError(t, 409, "OFFSET_CONFLICT")
	s.c.commitOffsets(t, s.group, s.topic, 1, 0)
	s.commit(third)
	s.commit(s.want("", "c d", "0:2>2 1:0>2"))

	member := s.c.client(t, kgo.ConsumerGroup(s.group), kgo.ConsumeTopics(s.topic), kgo.DisableAutoCommit())
	s.produce(1, "e")
	if got := member.PollRecords(testContext(t), 1).Records(); len(got) != 1 || string(got[0].Value) != "e" {
		t.Errorf("a Kafka consumer resumes with %v, want e", got)
	}
}

func TestConsumeRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "misread", [][]int32{{1}})
	for _, query := range []string{"auto_offset_reset=", "auto_offset_reset=start", "limit=0", "from=start", "decode=yes"} {
		s.get(query).wantError(t, 400, "INVALID_REQUEST")
	}
	s.send("GET", "records", "", "").wantError(t, 400, "INVALID_REQUEST")
	s.send("GET", "records", "&topic=never-created", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	s.get("partition=1").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	s.get("decode=true").wantError(t, 409, "NO_SCHEMA_REGISTRY")
	head, _, _ := strings.Cut(string(s.read("").Commit), `"offsets"`)
	for offsets, status := range map[string]int{
		`[]`: 200, `null`: 400, `[{"partition":0}]`: 400, `[{"offset":0}]`: 400, `[{"partition":0,"offset":-1}]`: 400,
		`[{"partition":0,"offset":0},{"partition":0,"offset":0}]`: 400, `[{"partition":0,"offset":0},{"partition":1,"offset":0}]`: 404,
	} {
		s.send("POST", "offsets", "", head+`"offsets":`+offsets+"}").want(t, status, nil)
	}
	s.get("auto_offset_reset=NONE").wantError(t, 409, "NO_OFFSET_FOR_PARTITION")
}

// beforeCommit returns a script that calls f once, after the checks of a commit and before the
// coordinator gets it.
func (s script) beforeCommit(f func()) script {
	once := sync.OnceFunc(f)
	s.c = s.c.withHook(s.T, func(_ string, key kmsg.Key, _ []byte) error {
		if key == kmsg.OffsetCommit {
			once()
		}
		return nil
	})
	return s
}

func TestCoordinatorRejectsACommitOnceAMemberHasJoined(t *testing.T) {
	t.Parallel()
	for protocol, options := range map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			s := shared(t).newScript(t, "joined-"+protocol, [][]int32{{1}})
			s.produce(0, "a")
			s.c.commitOffsets(t, s.group, s.topic, 0)
			page, ctx := s.want("", "a", "0:0>1"), testContext(t)
			s.beforeCommit(func() {
				s.c.client(t, append(options, kgo.ConsumerGroup(s.group), kgo.ConsumeTopics(s.topic), kgo.DisableAutoCommit())...).PollRecords(ctx, 1)
			}).post(page).wantError(t, 409, "NON_EMPTY_GROUP")
			s.get("").wantError(t, 409, "NON_EMPTY_GROUP")
			var g groupPage
			if s.c.getWhole(t, "/v1/groups/"+s.group, &g); g.Type != protocol || *g.Lag != 1 {
				t.Errorf("a %s group with lag %d, want the offset unchanged", g.Type, *g.Lag)
			}
		})
	}
}

func TestCommitDoesNotApplyToARecreatedTopic(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "reborn", [][]int32{{1}})
	s.produce(0, "old")
	page := s.want("", "old", "0:null>1")
	s.beforeCommit(func() {
		_, err := s.c.admin.DeleteTopic(testContext(t), s.topic)
		must(t, err)
		s.c.recordTopic(t, s.topic, [][]int32{{1}})
	}).post(page).wantError(t, 409, "UNKNOWN_TOPIC_ID")
	s.post(page).wantError(t, 409, "UNKNOWN_TOPIC_ID")
	s.produce(0, "new")
	s.want("", "new", "0:null>1")
}

func TestLatestReturnsNoRecordBeforeItsStartIsCommitted(t *testing.T) {
	t.Parallel()
	const latest = "auto_offset_reset=latest&wait_ms=20000"
	s := shared(t).newScript(t, "latest", [][]int32{{2}})
	s.produce(0, "old")
	start := s.want(latest, "", "0:null>1")
	s.produce(0, "new")
	s.commit(start)
	s.commit(s.want(latest, "new", "0:1>2"))

	added, err := s.c.admin.CreatePartitions(testContext(t), 1, s.topic)
	must(t, err)
	must(t, added.Error())
	for _, b := range s.c.nodes {
		eventually(t, func() bool { return b.Node().Refresh(t.Context()) == nil })
	}
	s.produce(1, "added")
	s.want(latest, "added", "0:2>2 1:0>1")
}

func TestConsumeWaitsForARecord(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "awaited", oneOnEachNode)
	producer, ctx := s.c.client(t, kgo.DefaultProduceTopic(s.topic), kgo.RecordPartitioner(kgo.ManualPartitioner())), testContext(t)
	produce := sync.OnceFunc(func() { producer.Produce(ctx, valueRecord(2, "late", 1000), nil) })
	s.c = s.c.withHook(t, func(_ string, key kmsg.Key, _ []byte) error {
		if key == kmsg.Fetch { // only the wait fetches from empty partitions
			produce()
		}
		return nil
	})
	s.want("wait_ms=20000", "late", "0:null>0 1:null>0 2:null>1")
}

func TestOffsetOutsideTheLogIsNeverPassedSilently(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "outside", [][]int32{{2}})
	s.produce(0, "a", "b", "c")
	var starts kadm.Offsets
	starts.AddOffset(s.topic, 0, 2, -1)
	deleted, err := s.c.admin.DeleteRecords(testContext(t), starts)
	must(t, err)
	must(t, deleted.Error())
	if page := s.want("", "c", "0:null>3"); page.Warnings != nil {
		t.Errorf("a new group gets the warnings %q", page.Warnings)
	}
	for offset, problem := range map[int64]string{0: "offsets 0 to 1 of partition 0 were deleted", 9: "offset 9 of partition 0 is beyond the end"} {
		s.c.commitOffsets(t, s.group, s.topic, offset)
		for _, query := range []string{"", "auto_offset_reset=none"} {
			if message := s.get(query).wantError(t, 409, "OFFSET_OUT_OF_RANGE"); !strings.Contains(message, problem) {
				t.Errorf("message %q, want %q", message, problem)
			}
		}
		for _, reset := range []string{"earliest", "latest"} {
			if page := s.want("auto_offset_reset="+reset, "c", fmt.Sprintf("0:%d>3", offset)); !strings.Contains(fmt.Sprint(page.Warnings), problem) {
				t.Errorf("%s: warnings %q, want %q", reset, page.Warnings, problem)
			}
		}
	}
}

func TestBusyPartitionStarvesNoOther(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "starved", [][]int32{{1}, {2}})
	s.produce(0, slices.Repeat([]string{"busy"}, 100)...)
	s.c.sendBatches(t, s.topic, []*kgo.Record{valueRecord(1, "quiet", time.Now().UnixMilli())})
	s.want("limit=4", "busy busy busy quiet", "0:null>3 1:null>1")
	for range 20 {
		page := s.read("limit=1")
		if s.commit(page); page.values() == "quiet" {
			return
		}
	}
	t.Error("20 pages of one record came from the busy partition")
}

func TestConsumeReturnsWholeRecordsOfAnySize(t *testing.T) {
	t.Parallel()
	s := shared(t).newScript(t, "uncut", [][]int32{{2}}, "max.message.bytes=8000000")
	sent := []*kgo.Record{
		{Key: []byte{}, Headers: []kgo.RecordHeader{{Key: "null"}, {Key: "\xff", Value: []byte("\"\x1b\u202e<")}}},
		{Key: bytes.Repeat([]byte("k"), 2000), Value: bytes.Repeat([]byte("€\x00"+strings.Repeat("€", 99)), 2000)},
		{Value: bytes.Repeat([]byte{0xff}, 600_000)},
		{Value: bytes.Repeat([]byte{0xfe}, 1_100_000)},
		{Value: []byte("last"), Headers: slices.Repeat([]kgo.RecordHeader{{Key: "h", Value: []byte{}}}, 100)},
	}
	s.c.sendBatches(t, s.topic, sent)
	var got []render.Preview
	var sizes []int
	for _, page := range s.drain("") {
		got, sizes = append(got, page.Records...), append(sizes, len(page.Records))
	}
	if !slices.Equal(sizes, []int{2, 1, 1, 1}) {
		t.Fatalf("pages of %v records, want 2, 1, 1 and 1", sizes)
	}
	same := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
	for i, r := range got {
		if !same(r.Key, sent[i].Key) || !same(r.Value, sent[i].Value) || r.Offset != int64(i) || r.Timestamp != sent[i].Timestamp.UnixMilli() ||
			!slices.EqualFunc(r.Headers, sent[i].Headers, func(a render.Header, b kgo.RecordHeader) bool {
				return string(a.Name) == b.Key && same(a.Value, b.Value)
			}) {
			t.Errorf("record %d differs: %.300s", i, asJSON(t, r))
		}
	}
}
