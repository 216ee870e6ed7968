package server_test

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// textBytesMax limits a log line or an error message, whatever the request.
const textBytesMax = 2 << 10

// uuidNames returns n names of 36 bytes.
func uuidNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%08x-0000-4000-8000-%012x", uint32(i)*2654435761, i)
	}
	return names
}

// distinct returns a workload of n topics with ten partitions each, and of as many consumer groups
// as partitions.
func distinct(n int) workload {
	return workload{topics: uuidNames(n), groups: uuidNames(10 * n), partitions: []int32{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}}
}

// nodeWith returns a node with the given topics, each with ten partitions and a config.
func nodeWith(topics []string) *fakenode.Node {
	node := fakenode.New()
	for _, name := range slices.Compact(slices.Clone(topics)) {
		node.PlaceTopic(name, slices.Repeat([][]int32{{fakenode.ID}}, 10), metadata.Settings{"retention.ms": "60000"})
	}
	return node
}

// outcome is the result and cost of one request.
type outcome struct {
	codes     map[errcode.Code]int // the error code fields of the response, by value
	allocated uint64               // bytes, by server and node
	log       []string
}

// serve sends req to a new server that has the given topics, unless req creates them. It checks
// that texts stay short, that the connection stays usable and that all memory is released.
func serve(t *testing.T, topics []string, req kmsg.Request) (o outcome) {
	if req.Key() == int16(wire.KeyCreateTopics) {
		topics = nil
	}
	node := nodeWith(topics)
	if server.IsTransactional(wire.Key(req.Key())) {
		node.SetTransactions(true)
	}
	frame, resp := kafkatest.Frame(req, 1), req.ResponseKind()
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{}, node)
		defer h.Stop()
		h.Coordinator.Start()
		defer h.Coordinator.Close()
		c := h.Client()
		defer c.Close()
		kafkatest.FindCoordinator(c, 4, "g")
		synctest.Wait()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.Raw <- frame
		body, err := c.ReceiveFrame()
		runtime.ReadMemStats(&after)
		synctest.Wait()
		o.allocated, o.log = after.TotalAlloc-before.TotalAlloc, h.Log.Lines()
		if err != nil {
			resp = nil
			return
		}
		header := wire.Prefix{Key: wire.Key(req.Key()), Version: req.GetVersion()}.BeginResponse(nil)
		if err := resp.ReadFrom(body[len(header)-wire.LengthSize:]); err != nil {
			t.Error(err)
		}
		c.WantOpen()
		synctest.Wait()
		if n := server.ReservedBytes(h.Server); n != 0 {
			t.Errorf("%d bytes still reserved, want 0", n)
		}
	})
	texts := slices.Clone(o.log)
	if resp != nil {
		o.codes = make(map[errcode.Code]int)
		collect(reflect.ValueOf(resp).Elem(), o.codes, &texts)
	}
	if i := slices.IndexFunc(texts, func(s string) bool { return len(s) > textBytesMax }); i >= 0 {
		t.Errorf("log line or error message of %d bytes, want at most %d: %.100s", len(texts[i]), textBytesMax, texts[i])
	}
	return o
}

// collect counts the error codes in the kmsg struct v, and appends its error messages.
func collect(v reflect.Value, codes map[errcode.Code]int, messages *[]string) {
	if code := v.FieldByName("ErrorCode"); code.IsValid() {
		codes[errcode.Code(code.Int())]++
	}
	if message := v.FieldByName("ErrorMessage"); message.IsValid() && !message.IsNil() {
		*messages = append(*messages, message.Elem().String())
	}
	for i := range v.NumField() {
		if f := v.Field(i); f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct {
			if _, ok := f.Type().Elem().FieldByName("ConfigSynonyms"); ok {
				continue // many, and without codes
			}
			for j := range f.Len() {
				collect(f.Index(j), codes, messages)
			}
		}
	}
}

// eachAPI runs a subtest for every API that the server advertises.
func eachAPI(t *testing.T, f func(t *testing.T, key wire.Key, api sizedAPI)) {
	for _, key := range server.ServedKeys() {
		t.Run(key.String(), func(t *testing.T) {
			api, ok := sizedAPIs[kmsg.Key(key)]
			if !ok {
				t.Fatal("sizedAPIs has no row for this API")
			}
			f(t, key, api)
		})
	}
}

// wantRejected checks that req gets INVALID_REQUEST and one log line, and that its connection stays
// usable. Produce closes the connection instead.
func wantRejected(t *testing.T, req kmsg.Request) {
	got, key := serve(t, nil, req), wire.Key(req.Key())
	line := "request rejected remote=pipe reason=request too large: " + key.String()
	if key == wire.KeyProduce {
		line = "connection closed remote=pipe reason=parse Produce v12: more than 131072 topics and partitions"
	}
	rejected := got.codes[errcode.InvalidRequest] > 0
	if rejected == (key == wire.KeyProduce) || len(got.log) != 1 || !strings.HasPrefix(got.log[0], line) {
		t.Errorf("codes %v, log %q; want INVALID_REQUEST and the line %q", got.codes, got.log, line)
	}
}

// withTooManyEntries pads the first array of req with empty entries. It returns false if there is
// no array.
func withTooManyEntries(req kmsg.Request) bool {
	for _, f := range reflect.ValueOf(req).Elem().Fields() {
		if f.Kind() == reflect.Slice && f.Len() > 0 {
			all := reflect.MakeSlice(f.Type(), wire.EntriesMax+1, wire.EntriesMax+1)
			reflect.Copy(all, f)
			f.Set(all)
			return true
		}
	}
	return false
}

// padded is a request with trailing bytes.
type padded struct{ kmsg.Request }

func (p padded) AppendTo(dst []byte) []byte {
	return append(p.Request.AppendTo(dst), make([]byte, 1<<20)...)
}

// A large tagged field is the cheapest way to exceed a limit: that of the frame for an API without
// arrays, and that of the decoded size for the others.
func TestEveryAPIRejectsRequestsAboveLimits(t *testing.T) {
	eachAPI(t, func(t *testing.T, key wire.Key, api sizedAPI) {
		req := api.build(distinct(1))
		if key == wire.KeySaslHandshake { // it has neither arrays nor tagged fields
			req = padded{req}
		} else if key == wire.KeyProduce || !req.IsFlexible() {
			withTooManyEntries(req)
		} else {
			reflect.ValueOf(req).Elem().FieldByName("UnknownTags").Addr().Interface().(*kmsg.Tags).Set(99, make([]byte, 1<<20))
		}
		wantRejected(t, req)
	})
}

// Log lines about requests above the limits are rate-limited, and every request gets its error.
func TestRejectionLogIsRateLimited(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.Stretch(&kmsg.HeartbeatRequest{Version: 4, Group: kafkatest.Placeholder}, strings.Repeat("g", 100_000))
		for range 5 {
			if code := kafkatest.Ask[*kmsg.HeartbeatResponse](c, req).ErrorCode; code != int16(errcode.InvalidRequest) {
				t.Errorf("code = %d, want INVALID_REQUEST", code)
			}
		}
		h.WantLog("Heartbeat v4", "above the limit of 65536")
	})
}
