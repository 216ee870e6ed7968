package fetch_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// A fetch response is written as PARTITION:ERROR<HIGH_WATERMARK for each partition, followed by the
// offsets of each batch. So "0:0<9[0-2][3-5] 1:6" means that partition 0 has the high watermark 9
// and returned two batches, and that partition 1 failed with error 6.

// formatSessionFetch formats a response with topic names and returns its session ID.
func formatSessionFetch(t *testing.T, resp *kmsg.FetchResponse) (text string, id int32) {
	t.Helper()
	if id = resp.SessionID; resp.ErrorCode != 0 {
		text = fmt.Sprintf("error %d ", resp.ErrorCode)
	}
	for _, topic := range resp.Topics {
		name := topic.Topic
		if resp.Version >= request.TopicIDVersionMin {
			name = strings.TrimRight(string(topic.TopicID[:15]), "\x00")
		}
		text += name + "/" + strings.ReplaceAll(kafkatest.FormatFetch(t, &kmsg.FetchResponse{Version: resp.Version, Topics: []kmsg.FetchResponseTopic{topic}}), " ", " "+name+"/") + " "
	}
	return strings.TrimSpace(text), id
}

// Incremental responses contain exactly the partitions with updates, by topic name and by ID.
func TestFetchSession(t *testing.T) {
	for _, version := range []int16{7, 12, 13, 17} {
		node := fakenode.TwoPartitions()
		node.AddTopic("u", 1)
		node.At("u", 0).Append(kafkatest.Plain(2, "u"))
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			id := int32(0)
			for epoch, x := range []struct {
				change func()
				words  string
				want   string
			}{
				{nil, "t/0@6 t/1@3 u/0@2", "t/0:0<9[6-8] t/1:0<3 u/0:0<2"},
				{nil, "t/0@9", ""},
				{nil, "", ""},
				{func() { node.At("u", 0).Append(kafkatest.Plain(1, "u")) }, "", "u/0:0<3[2-2]"},
				{nil, "", "u/0:0<3[2-2]"}, // the client has not advanced its offset
				{nil, "u/0@3", ""},
				{func() { node.At("t", 1).SetStatus(func(s *partition.Status) { s.LogStart = 2 }) }, "", "t/1:0<3"},
				{func() { node.At("t", 1).SetStatus(func(s *partition.Status) { s.Ready = false }) }, "", "t/1:6"},
				{nil, "", "t/1:6"},
				{func() { node.At("t", 1).SetStatus(func(s *partition.Status) { s.Ready = true }) }, "", "t/1:0<3"},
				{nil, "-t/1 t/0@3", "t/0:0<9[3-5][6-8]"},
				{func() { node.At("t", 1).Append(kafkatest.Plain(1, "x")) }, "t/0@9", ""},
				{nil, "t/1@4", "t/1:0<4"},
				{nil, "t/1@9", "t/1:1"},
				{nil, "t/1@4", "t/1:0<4"},
				{nil, "t/7@0 -t/7", ""},
				{nil, "t/7@0 -v/0", "t/7:3"},
				{nil, "-t/7 -t/0 -t/1 -u/0", ""},
			} {
				if x.change != nil {
					x.change()
				}
				got, given := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, id, int32(epoch), x.words)))
				if got != x.want || epoch > 0 && x.words != "-t/7 -t/0 -t/1 -u/0" && given != id {
					t.Errorf("v%d: request %d %q: session %d, %q, want %d, %q", version, epoch, x.words, given, got, id, x.want)
				}
				if id = given; epoch == 0 && id <= 0 {
					t.Fatal("session ID <= 0, want a new session")
				}
			}
			if id != 0 {
				t.Error("session without partitions is still open, want it closed")
			}
			if open, size, _ := h.Server.Fetch.SessionStats(); open != 0 || size.Bytes != 0 || node.At("t", 0).Watchers()+node.At("t", 1).Watchers()+node.At("u", 0).Watchers() > 0 {
				t.Errorf("%d sessions of size %+v, or watches, are left; want none", open, size)
			}
		})
	}
}

func TestFetchSessionErrors(t *testing.T) {
	servertest.Run(t, request.Config{FetchSessionsMax: 2}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		try := func(version int16, id, epoch int32, want string) int32 {
			t.Helper()
			got, given := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, id, epoch, "t/1@3")))
			if got != want || given != 0 && strings.HasPrefix(got, "error") {
				t.Errorf("v%d, session %d, epoch %d: session %d, %q, want %q", version, id, epoch, given, got, want)
			}
			return given
		}
		const all = "t/1:0<3"
		a := try(12, 0, 0, all)
		b := try(13, 0, 0, all)
		if a == 0 || b == 0 || a == b {
			t.Errorf("session IDs = %d and %d, want two different sessions", a, b)
		}
		if third := try(12, 0, 0, all); third != 0 {
			t.Error("got a session above FetchSessionsMax, want none")
		}
		try(12, a, 2, "error 71")
		try(12, a, -2, "error 71")
		try(13, a, 1, "error 106")
		try(12, b, 1, "error 106")
		try(12, a, 1, "")
		try(12, a, 1, "error 71")
		if again := try(13, a, 0, all); again == 0 || again == a {
			t.Errorf("session %d restarted as %d, want a new ID", a, again)
		}
		try(12, a, 2, "error 70")
		if none := try(13, b, -1, all); none != 0 {
			t.Error("sessionless request got a session")
		}
		try(13, b, 1, "error 70")
	})
}

// A session that outgrows the cache's byte limit ends, and the client can open a smaller one.
func TestFetchSessionEndsAtByteLimit(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		limits := session.Limits{Sessions: 9, Bytes: 2 * (fetch.SessionPartitionBytes + fetch.SessionTopicBytes + 1)}
		h.Server.Fetch.SetSessionCache(limits, 5)
		for _, x := range []struct {
			epoch       int32
			words, want string
			given       int32
		}{
			{0, "t/0@9 t/1@3 t/2@0", "t/0:0<9 t/1:0<3 t/2:3", 0},
			{0, "t/0@9 t/1@3", "t/0:0<9 t/1:0<3", 5},
			{1, "t/2@0", "error 70", 0},
			{2, "", "error 70", 0},
			{0, "t/0@9", "t/0:0<9", 5},
		} {
			got, given := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(12, 5, x.epoch, x.words)))
			if got != x.want || given != x.given {
				t.Errorf("%+v: got session %d, response %q", x, given, got)
			}
		}
		if n := h.Node.At("t", 0).Watchers() + h.Node.At("t", 1).Watchers(); n != 1 {
			t.Errorf("%d partitions watched, want 1", n)
		}
	})
}

// A session can continue on another connection. While one of its requests waits, others are
// rejected. The waiting request gets its response even if the session ends meanwhile.
func TestFetchSessionAcrossConnections(t *testing.T) {
	node := fakenode.TwoPartitions()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		other := h.Client()
		defer other.Close()
		fetch := func(epoch, id int32) (string, int32) {
			return formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(12, id, epoch, "t/0@9 t/1@3")))
		}
		_, id := fetch(0, 0)
		waiting := kafkatest.SessionFetch(12, id, 1, "")
		waiting.MaxWaitMillis = 60_000
		other.Send(waiting)
		synctest.Wait()
		for epoch := int32(1); epoch < 3; epoch++ {
			if got, _ := fetch(epoch, id); got != "error 71" {
				t.Errorf("concurrent request at epoch %d = %q, want error 71", epoch, got)
			}
		}
		if _, next := fetch(0, id); next == id || next == 0 {
			t.Errorf("next session ID = %d, want a new one", next)
		}
		node.At("t", 1).Append(kafkatest.Plain(1, "x"))
		if got, _ := formatSessionFetch(t, other.Receive().(*kmsg.FetchResponse)); got != "t/1:0<4[3-3]" {
			t.Errorf("waiting request = %q, want t/1:0<4[3-3]", got)
		}
		if got, _ := fetch(2, id); got != "error 70" {
			t.Errorf("request on the ended session = %q, want error 70", got)
		}
	})
}

// A session's long poll wakes for partitions that were idle when it started, and returns only
// those.
func TestFetchSessionLongPoll(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.AddTopic("u", 100)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		words := "t/0@9 t/1@3"
		for i := range 100 {
			words += fmt.Sprintf(" u/%d@0", i)
		}
		_, id := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(13, 0, 0, words)))
		for epoch, x := range []struct {
			event func()
			took  time.Duration
			want  string
		}{
			1: {func() {}, 5 * time.Second, ""},
			2: {func() { node.At("t", 1).Append(kafkatest.Plain(1, "x")) }, time.Second, "t/1:0<4[3-3]"},
			3: {func() { node.At("u", 99).SetStatus(func(s *partition.Status) { s.Term++ }) }, 5 * time.Second, ""},
			4: {func() { node.At("u", 99).SetStatus(func(s *partition.Status) { s.Ready = false }) }, time.Second, "u/99:6"},
		} {
			if epoch == 0 {
				continue
			}
			req := kafkatest.SessionFetch(13, id, int32(epoch), "t/1@3")
			if epoch > 2 {
				req = kafkatest.SessionFetch(13, id, int32(epoch), "t/1@4")
			}
			req.MaxWaitMillis = 5000
			began := time.Now()
			c.Send(req)
			time.AfterFunc(time.Second, x.event)
			got, _ := formatSessionFetch(t, c.Receive().(*kmsg.FetchResponse))
			if took := time.Since(began); got != x.want || took != x.took {
				t.Errorf("request %d: %q after %v, want %q after %v", epoch, got, took, x.want, x.took)
			}
			synctest.Wait()
		}
	})
}

// With room for one batch per response, the partitions take turns.
func TestFetchSessionStarvesNoPartition(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 5)
	for i := range int32(5) {
		for range 20 {
			node.At("t", i).Append(kafkatest.Plain(1, "x"))
		}
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		next, id, words := make([]int64, 5), int32(0), "t/0@0 t/1@0 t/2@0 t/3@0 t/4@0"
		for epoch := range int32(50) {
			req := kafkatest.SessionFetch(12, id, epoch, words)
			req.MaxBytes = 1
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			id, words = resp.SessionID, ""
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					if len(p.RecordBatches) > 0 {
						next[p.Partition]++
						words += fmt.Sprintf("t/%d@%d ", p.Partition, next[p.Partition])
					}
				}
			}
		}
		if !slices.Equal(next, []int64{10, 10, 10, 10, 10}) {
			t.Errorf("offsets after 50 batches = %v, want 10 each", next)
		}
	})
}

// After a topic is deleted and recreated, a session by name follows the new topic, and a session by
// ID gets UNKNOWN_TOPIC_ID.
func TestFetchSessionOfRecreatedTopic(t *testing.T) {
	for version, want := range map[int16]string{12: "t/0:1 t/1:0<0", 13: "t/0:100 t/1:100"} {
		node := fakenode.TwoPartitions()
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			_, id := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, 0, 0, "t/0@9 t/1@0")))
			topic, _ := node.Topics().ByName("t")
			if err := node.DeleteTopic(t.Context(), topic); err != nil {
				t.Fatal(err)
			}
			node.Mu.Lock()
			node.Apply(&metadata.CreateTopic{Name: "t", ID: [16]byte{1}, Partitions: [][]int32{{fakenode.ID}, {fakenode.ID}}})
			node.Partitions[fakenode.Key{Topic: [16]byte{1}, Index: 0}], node.Partitions[fakenode.Key{Topic: [16]byte{1}, Index: 1}] = fakenode.NewPartition(), fakenode.NewPartition()
			node.Mu.Unlock()
			for epoch := range int32(2) {
				got, _ := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, id, epoch+1, "")))
				parts := strings.Fields(got)
				slices.Sort(parts)
				if got = strings.Join(parts, " "); epoch == 0 && got != want || epoch == 1 && !strings.HasPrefix(want, got) {
					t.Errorf("v%d: request %d: %q, want %q", version, epoch+1, got, want)
				}
			}
		})
	}
}

// When an offline replica is replaced by a reopened one, the session watches the new replica.
func TestFetchSessionOfReopenedPartition(t *testing.T) {
	node := fakenode.TwoPartitions()
	broken := node.At("t", 0)
	broken.SetStatus(func(s *partition.Status) { s.Ready, s.Offline = false, fakenode.ErrDisk })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		id := int32(0)
		fetch := func(epoch int32, want string) {
			t.Helper()
			var got string
			if got, id = formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(12, id, epoch, "t/0@0"))); got != want {
				t.Errorf("request %d: %q, want %q", epoch, got, want)
			}
		}
		fetch(0, "t/0:56")
		node.Mu.Lock()
		node.Partitions[fakenode.Key{Topic: kafkatest.TopicID("t"), Index: 0}] = fakenode.NewPartition()
		node.Mu.Unlock()
		fetch(1, "t/0:0<0")
		fetch(2, "")
		if broken.Watchers() > 0 || node.At("t", 0).Watchers() != 1 {
			t.Error("want a watch on the reopened replica only")
		}
	})
}

// clientView is what a session's client knows about each of its partitions.
type clientView map[string]struct {
	offset      int64
	high, start int64
}

// Under random changes and requests, a session returns exactly the updates that a full fetch of the
// same partitions shows.
func TestFetchSessionMatchesFullFetches(t *testing.T) {
	for seed := range testsize.Pick[uint64](8, 40) {
		draw := rand.New(rand.NewPCG(seed, 0))
		node := fakenode.New()
		node.AddTopic("a", 3)
		node.AddTopic("b", 2)
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			version := []int16{7, 12, 13, 17}[draw.IntN(4)]
			known, id, epoch := clientView{}, int32(0), int32(0)
			place := func() string { return []string{"a/0", "a/1", "a/2", "b/0", "b/1", "b/2", "c/0"}[draw.IntN(7)] }
			for step := range 120 {
				for range draw.IntN(3) {
					mutatePartition(draw, node, place())
				}
				words := ""
				if draw.IntN(20) == 0 {
					epoch = 0
					clear(known)
				}
				for range draw.IntN(4) {
					at := place()
					if _, requested := known[at]; requested && draw.IntN(3) == 0 && len(known) > 1 && !strings.Contains(words, at) {
						words += "-" + at + " "
						delete(known, at)
					} else if !strings.Contains(words, at) {
						k, was := known[at]
						if !was {
							k.high, k.start = -1, -1
						}
						k.offset = int64(draw.IntN(8))
						known[at] = k
						words += fmt.Sprintf("%s@%d ", at, k.offset)
					}
				}
				if len(known) == 0 {
					known["a/0"] = struct{ offset, high, start int64 }{0, -1, -1}
					words += "a/0@0"
				}
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, id, epoch, words))
				if resp.ErrorCode != 0 || resp.SessionID == 0 {
					t.Fatalf("seed %d, step %d: error %d, session %d; want no error and a session", seed, step, resp.ErrorCode, resp.SessionID)
				}
				want := known.updates(t, c, version, epoch == 0)
				got, _ := formatSessionFetch(t, resp)
				parts := strings.Fields(got)
				slices.Sort(parts)
				if !slices.Equal(parts, want) {
					t.Fatalf("seed %d, step %d, v%d: response = %q, want %q", seed, step, version, parts, want)
				}
				id, epoch = resp.SessionID, epoch+1
			}
		})
	}
}

// mutatePartition makes a random change to a partition, if it exists.
func mutatePartition(draw *rand.Rand, node *fakenode.Node, place string) {
	name, index, _ := strings.Cut(place, "/")
	p := node.At(name, int32(index[0]-'0'))
	if p == nil {
		return
	}
	switch draw.IntN(6) {
	case 0:
		p.SetStatus(func(s *partition.Status) { s.Ready = !s.Ready })
	case 1:
		p.SetStatus(func(s *partition.Status) { s.Term++ })
	case 2:
		p.SetStatus(func(s *partition.Status) { s.LogStart = min(s.LogStart+1, s.HighWatermark) })
	default:
		p.Append(kafkatest.Plain(1, "x"))
	}
}

// updates returns the sorted updates that the client should receive, and applies them to k.
func (k clientView) updates(t *testing.T, c *kafkatest.Client, version int16, full bool) (sent []string) {
	words := ""
	for _, place := range slices.Sorted(maps.Keys(k)) {
		words += fmt.Sprintf("%s@%d ", place, k[place].offset)
	}
	resp := kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.SessionFetch(version, 0, -1, words))
	for i, place := range slices.Sorted(maps.Keys(k)) {
		p := resp.Topics[i].Partitions[0]
		if knows := k[place]; full || p.ErrorCode != 0 || len(p.RecordBatches) > 0 || p.HighWatermark != knows.high || p.LogStartOffset != knows.start {
			text, _ := formatSessionFetch(t, &kmsg.FetchResponse{Version: version, Topics: resp.Topics[i : i+1]})
			sent = append(sent, text)
			knows.high, knows.start = p.HighWatermark, p.LogStartOffset
			k[place] = knows
		}
	}
	slices.Sort(sent)
	return sent
}
