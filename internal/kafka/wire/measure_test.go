package wire

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// filler sets every field of a kmsg request.
type filler struct {
	top, nested int    // elements of the request's own arrays, and of the arrays within them
	text        string // every string and bytes field
	tagged      bool   // every struct gets an unknown tagged field
}

func (f filler) request(key Key, version int16) kmsg.Request {
	req := request(key, version)
	f.fill(reflect.ValueOf(req).Elem(), f.top)
	req.SetVersion(version)
	return req
}

func (f filler) fill(v reflect.Value, elements int) {
	switch p := v.Addr().Interface().(type) {
	case *kmsg.Tags:
		if f.tagged {
			p.Set(99, nil)
		}
	case *string:
		*p = f.text
	case *[]byte:
		*p = []byte(f.text)
	case *[16]byte:
		p[3] = 7
	default:
		switch kind := v.Kind(); {
		case v.CanInt():
			v.SetInt(0x7b) // a misplaced read takes it for a length beyond the end
		case kind == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
			f.fill(v.Elem(), f.nested)
		case kind == reflect.Struct:
			for _, field := range v.Fields() {
				f.fill(field, elements)
			}
		case kind == reflect.Slice && elements > 0:
			v.Set(reflect.MakeSlice(v.Type(), elements, elements))
			f.fill(v.Index(0), f.nested)
			for i := range elements {
				v.Index(i).Set(v.Index(0))
			}
		}
	}
}

// eachVersion calls f for every served version of every API but Produce.
func eachVersion(f func(p Prefix)) {
	for _, s := range served[1:] {
		for v := s.min; v <= s.max; v++ {
			f(Prefix{Key: s.key, Version: v})
		}
	}
}

// walk calls f for every field of the kmsg struct v and of the structs in its arrays.
func walk(v reflect.Value, f func(name string, field reflect.Value)) {
	for t, field := range v.Fields() {
		f(t.Name, field)
		if field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
			for i := range field.Len() {
				walk(field.Index(i), f)
			}
		}
	}
}

// decode returns the request in body, which has only the fields of its version.
func decode(t *testing.T, p Prefix, body []byte) reflect.Value {
	t.Helper()
	req := kmsg.RequestForKey(int16(p.Key))
	if err := p.Decode(req, body); err != nil {
		t.Fatal(err)
	}
	return reflect.ValueOf(req).Elem()
}

// Measure reads exactly the bytes that kmsg writes, and counts every array element.
func TestLayoutsMatchKmsg(t *testing.T) {
	eachVersion(func(p Prefix) {
		for _, f := range []filler{{}, {2, 3, "name", false}, {2, 3, "name", true}} {
			body := f.request(p.Key, p.Version).AppendTo(nil)
			elements := 0
			walk(decode(t, p, body), func(_ string, field reflect.Value) {
				if field.Kind() == reflect.Slice && field.Type().Elem().Kind() != reflect.Uint8 {
					elements += field.Len()
				}
			})
			if size, err := p.Measure(body); err != nil || size.Entries+size.Details != elements {
				t.Errorf("%s v%d, %+v: Measure = %+v, %v; want %d elements", p.Key, p.Version, f, size, err, elements)
			}
			for n := range body {
				if _, err := p.Measure(body[:n]); err == nil || errors.Is(err, ErrTooLarge) {
					t.Fatalf("%s v%d, %d of %d bytes: Measure = %v, want a malformed body", p.Key, p.Version, n, len(body), err)
				}
			}
		}
	})
}

func TestMeasureDoesNotAllocate(t *testing.T) {
	p := Prefix{Key: KeyFetch, Version: 17}
	body := filler{2, 3, "name", true}.request(p.Key, p.Version).AppendTo(nil)
	if n := testing.AllocsPerRun(10, func() { p.Measure(body) }); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}

func TestMeasureLimits(t *testing.T) {
	groups := func(n int) kmsg.Request {
		return &kmsg.DescribeGroupsRequest{Version: 5, Groups: make([]string, n)}
	}
	names := func(n int) kmsg.Request {
		return &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{{ConfigNames: make([]string, n)}}}
	}
	// kmsg decodes the tagged fields within the known tagged field ReplicaState.
	nestedTags := &kmsg.FetchRequest{Version: 17}
	nestedTags.ReplicaState.UnknownTags.Set(99, make([]byte, 1<<20))
	for _, x := range []struct {
		req      kmsg.Request
		exceeded string
	}{
		{groups(EntriesMax), ""},
		{groups(EntriesMax + 1), "250001 topics, partitions, groups or other entries, above the limit of 250000"},
		{names(DetailsMax), ""},
		{names(DetailsMax + 1), "500001 configs, replicas or other details, above the limit of 500000"},
		{&kmsg.DescribeGroupsRequest{Groups: slices.Repeat([]string{strings.Repeat("n", 249)}, 100_000)}, ""},
		{filler{top: 200_000, tagged: true}.request(KeyMetadata, 9), "bytes when decoded"},
		{nestedTags, "bytes when decoded"},
	} {
		p, body := Prefix{Key: Key(x.req.Key()), Version: x.req.GetVersion()}, x.req.AppendTo(nil)
		_, err := p.Measure(body)
		err = errors.Join(err, p.CheckFrame(len(body)))
		if (err == nil) != (x.exceeded == "") || err != nil && (!errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), x.exceeded)) {
			t.Errorf("%s of %d bytes: error = %v, want %q", p.Key, len(body), err, x.exceeded)
		}
	}
}

// A rejection is what kmsg would encode, and every error code in it is the given one. Its rows
// repeat the names, IDs and indexes of the request.
func TestRejectionsMatchKmsg(t *testing.T) {
	eachVersion(func(p Prefix) {
		req := filler{2, 3, "name", true}.request(p.Key, p.Version)
		body := req.AppendTo(nil)
		size, ok := p.RejectionSize(body, "why")
		if want := p.Key != Key(kmsg.DescribeLogDirs) || p.Version >= 3; ok != want {
			t.Errorf("%s v%d: has a rejection = %v, want %v", p.Key, p.Version, ok, want)
		}
		encoded, resp := p.AppendRejection(nil, body, 42, "why"), req.ResponseKind()
		if err := resp.ReadFrom(encoded); err != nil || len(encoded) != size || !bytes.Equal(resp.AppendTo(nil), encoded) {
			t.Errorf("%s v%d: rejection of size %d = %x, %v; kmsg encodes %x", p.Key, p.Version, size, encoded, err, resp.AppendTo(nil))
		}
		codes := 0
		walk(reflect.ValueOf(resp).Elem(), func(name string, field reflect.Value) {
			switch field = reflect.Indirect(field); {
			case name == "ErrorCode" && field.Int() == 42:
				codes++
			case name == "Partition" && field.Int() != 0x7b,
				(name == "Group" || name == "Key" || name == "ResourceName") && field.String() != "name",
				name == "Topic" && field.String() != "name" && !bytes.Contains(encoded, []byte{0, 0, 0, 7}):
				t.Errorf("%s v%d: %s = %v, want that of the request", p.Key, p.Version, name, field)
			}
		})
		// The code is in the response itself, in each entry, or in each partition of each topic.
		want := []int{2, 2 * 3}
		if _, whole := p.RejectionSize(nil, "why"); whole && p.Key == KeyMetadata {
			want = []int{1 + 2} // the Java client ignores the code of the response itself
		} else if whole && (p.Key == Key(kmsg.ElectLeaders) || p.Key == Key(kmsg.AlterPartitionAssignments)) {
			want = []int{1 + 2*3} // as in Kafka
		} else if whole {
			want = []int{1}
		} else if p.Key == Key(kmsg.AlterReplicaLogDirs) {
			want = []int{2 * 3 * 3} // the topics of each directory
		}
		if ok && !slices.Contains(want, codes) {
			t.Errorf("%s v%d: %d error codes in %+v", p.Key, p.Version, codes, resp)
		}
	})
}

func TestAppendRowsMatchesKmsg(t *testing.T) {
	for _, version := range []int16{0, 8, 9, 13} {
		for _, n := range []int{0, 1, 200} {
			want := kmsg.MetadataResponse{Version: version, Brokers: make([]kmsg.MetadataResponseBroker, 2), AuthorizedOperations: 5}
			resp := want
			for i := range n {
				want.Topics = append(want.Topics, kmsg.MetadataResponseTopic{Topic: new(strings.Repeat("t", i))})
			}
			got := AppendRows([]byte("x"), &resp, &resp.Topics, n, func(i int) { resp.Topics[0] = want.Topics[i] })
			if !bytes.Equal(got, want.AppendTo([]byte("x"))) {
				t.Errorf("v%d, %d rows: encoding differs from kmsg's", version, n)
			}
		}
	}
}

// withLongName encodes a flexible request with a string of size bytes in place of "name".
func withLongName(req kmsg.Request, size int) []byte {
	return bytes.Replace(req.AppendTo(nil), appendString(nil, "name", true), appendString(nil, strings.Repeat("n", size), true), 1)
}

func TestMeasureLimitsStrings(t *testing.T) {
	req := &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"name", "short"}}
	for size, want := range map[int]error{StringBytesMax: nil, StringBytesMax + 1: ErrTooLarge} {
		if _, err := (Prefix{Key: Key(kmsg.DescribeGroups), Version: 5}).Measure(withLongName(req, size)); !errors.Is(err, want) {
			t.Errorf("string of %d bytes: error = %v, want %v", size, err, want)
		}
	}
}

func TestAppendRowsReturnsNilForLongStrings(t *testing.T) {
	long := new(strings.Repeat("n", StringBytesMax+1))
	for _, c := range []struct{ cluster, topic *string }{{long, nil}, {nil, long}} {
		resp := kmsg.MetadataResponse{Version: 12, ClusterID: c.cluster}
		if got := AppendRows([]byte("x"), &resp, &resp.Topics, 1, func(int) { resp.Topics[0].Topic = c.topic }); got != nil {
			t.Errorf("encoded %d bytes, want nil", len(got))
		}
	}
}
