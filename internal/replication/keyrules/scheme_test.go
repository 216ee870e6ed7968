package keyrules

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

// Fingerprints are stored, so their input may never change. The lengths cross the hasher's buffer.
func TestFingerprintIsHMACOfLengthPrefixedFields(t *testing.T) {
	secret := testSecret()
	want := func(by By, fields ...[]byte) keyindex.Fingerprint {
		mac := hmac.New(sha256.New, secret[:])
		mac.Write([]byte{byte(by)})
		for _, f := range fields {
			if f == nil {
				mac.Write([]byte{255, 255, 255, 255})
			} else {
				mac.Write(append([]byte{0, 0, byte(len(f) >> 8), byte(len(f))}, f...))
			}
		}
		return keyindex.Fingerprint(mac.Sum(nil))
	}
	for n := 1; n < 300; n++ {
		a, b := bytes.Repeat([]byte("a"), n), bytes.Repeat([]byte("b"), n*7%130)
		r := kmsg.Record{Key: a, Value: b, Headers: []kmsg.Header{{Key: "id", Value: b}, {Key: "id", Value: a}, {Key: "ID", Value: b}}}
		for by, want := range map[By]keyindex.Fingerprint{ByHeader: want(ByHeader, a), ByKey: want(ByKey, a), ByContent: want(ByContent, a, b)} {
			if got := extract(t, NewScheme(Settings{By: by, Header: "id"}, secret), r).List[0].Fingerprint; got != want {
				t.Fatalf("dedup.by=%v, %d bytes: fingerprint %x, want %x", by, n, got, want)
			}
		}
		if got := extract(t, NewScheme(Settings{By: ByContent, Header: ""}, secret), kmsg.Record{Key: a}).List[0].Fingerprint; got != want(ByContent, a, nil) {
			t.Fatalf("tombstone with a key of %d bytes: wrong fingerprint", n)
		}
	}
}

func TestPayloadCRCTellsKeyFromValue(t *testing.T) {
	seen := map[uint32]bool{}
	for _, kv := range [][2][]byte{{[]byte("ab"), []byte("c")}, {[]byte("a"), []byte("bc")}, {[]byte("abc"), {}}, {[]byte("abc"), nil}, {nil, []byte("abc")}} {
		seen[payloadCRC(kv[0], kv[1])] = true
	}
	if len(seen) != 5 {
		t.Errorf("5 payloads have %d CRCs", len(seen))
	}
}

func TestAbsentAndEmptyKeysAreMissing(t *testing.T) {
	x, empty := []byte("x"), []byte{}
	records := []kmsg.Record{
		{},
		{Key: empty, Value: empty, Headers: []kmsg.Header{{Key: "id", Value: empty}}},
		{Value: x, Headers: []kmsg.Header{{Key: "id", Value: x}}},
		{Key: x, Headers: []kmsg.Header{{Key: "id", Value: x}, {Key: "id"}}},
	}
	for by, want := range map[By]struct {
		deltas  []int32
		keyless int32
	}{ByHeader: {[]int32{2}, 1}, ByKey: {[]int32{3}, 0}, ByContent: {[]int32{2, 3}, 1}} {
		k := extract(t, NewScheme(Settings{By: by, Header: "id"}, testSecret()), records...)
		if !slices.EqualFunc(k.List, want.deltas, func(k Key, delta int32) bool { return k.Delta == delta }) ||
			k.Keyless != want.keyless || k.Records != 4 || int(k.Missing) != 4-len(want.deltas) || k.Bytes() > KeysBytesMax(4) {
			t.Errorf("dedup.by=%v: keys = %+v, want %+v", by, k, want)
		}
	}
}

func TestHeaderInAnotherCase(t *testing.T) {
	header := func(name, value string) kmsg.Header { return kmsg.Header{Key: name, Value: []byte(value)} }
	type headers = []kmsg.Header
	for _, c := range []struct {
		headers headers
		// exact and ignoringCase are the idempotency keys under each dedup.header.match.
		exact, ignoringCase, spelling string
	}{
		{headers: headers{header("key", "a")}, exact: "a", ignoringCase: "a"},
		{headers: headers{header("Key", "a")}, ignoringCase: "a", spelling: "Key"},
		{headers: headers{header("Key", "a"), header("KEY", "b")}, ignoringCase: "b", spelling: "KEY"},
		{headers: headers{header("Key", "a"), header("key", "b"), header("KEY", "c")}, exact: "b", ignoringCase: "b"},
		{headers: headers{header("key", ""), header("Key", "a")}, ignoringCase: "a", spelling: "Key"},
		{headers: headers{header("Key", "")}},
		{headers: headers{header("Keys", "a")}},
		{headers: headers{header("\u212aey", "a")}}, // Unicode folds the Kelvin sign to k
	} {
		r := kmsg.Record{Headers: c.headers}
		exact := NewScheme(Settings{By: ByHeader, Header: "key"}, testSecret())
		check := func(s *Scheme, key, spelling string) {
			plain := kmsg.Record{Headers: []kmsg.Header{{Key: "key", Value: []byte(key)}}}
			got, want := extract(t, s, r, r), extract(t, exact, plain, plain)
			if spelling != "" {
				want.OtherCase = 2
			}
			if !slices.Equal(got.List, want.List) || got.Missing != want.Missing || got.OtherCase != want.OtherCase || got.Spelling != spelling {
				t.Errorf("%s, ignoring case %t: %+v, want the key %q and the spelling %q", c.headers, s != exact, got, key, spelling)
			}
		}
		check(exact, c.exact, c.spelling)
		check(NewScheme(Settings{By: ByHeader, Header: "key", IgnoreCase: true}, testSecret()), c.ignoringCase, "")
	}
}

func TestKeysKnowTheirScheme(t *testing.T) {
	k := extract(t, NewScheme(Settings{By: ByHeader, Header: "id"}, testSecret()), payment("a", ""))
	if !k.From(NewScheme(Settings{By: ByHeader, Header: "id"}, testSecret())) {
		t.Error("keys are stale for an equal scheme")
	}
	for _, other := range []*Scheme{nil, NewScheme(Settings{By: ByKey, Header: "id"}, testSecret()), NewScheme(Settings{By: ByHeader, Header: "Id"}, testSecret()), NewScheme(Settings{By: ByHeader, Header: "id"}, Secret{1})} {
		if k.From(other) || new(Keys).From(other) || (*Keys)(nil).From(other) {
			t.Errorf("keys are current for %v", other)
		}
	}
}

func TestKeysPerBatchAreLimited(t *testing.T) {
	settings := testSettings()
	settings.By = ByKey
	s, b := stateWith(settings), make([]byte, batch.HeaderSize)
	for i := range int32(MaxKeysPerBatch) {
		b = record.Append(b, i, order.AppendUint32(nil, uint32(i/2)), nil)
	}
	h := batch.PutHeader(b, MaxKeysPerBatch, 0)
	k, err := s.Scheme().ExtractBatch(&testCodecs, b, h)
	if err != nil || k.TooMany || k.Bytes() != KeysBytesMax(h.Count) || len(AppendKeys(nil, h, k.List, Counts{Stored: 1}, Digest{})) != keysHeaderBytes+countsBytes+MaxKeysPerBatch*keyBytes {
		t.Fatalf("at the limit: %d keys in %d bytes, error %v", len(k.List), k.Bytes(), err)
	}
	for i, first := range k.firsts {
		if int(first) != i&^1 {
			t.Fatalf("key %d repeats key %d", i, first)
		}
	}
	b = record.Append(b, MaxKeysPerBatch, []byte("x"), nil)
	k, err = s.Scheme().ExtractBatch(&testCodecs, b, batch.PutHeader(b, MaxKeysPerBatch+1, 0))
	must(t, err)
	if _, err := s.Decide(&k, nil, nil); !errors.Is(err, ErrTooManyKeys) || k.Bytes() != 0 {
		t.Errorf("above the limit: %d bytes, error %v", k.Bytes(), err)
	}
}

func TestSecretIsNeverPrinted(t *testing.T) {
	s := stateWith(testSettings())
	text, err := json.Marshal(s.last)
	must(t, err)
	for _, v := range []any{s, s.Scheme(), s.last, testSecret(), extract(t, s.Scheme(), payment("a", ""))} {
		text = fmt.Appendf(text, "%v %+v %s %x", v, v, v, v)
	}
	for _, form := range []string{"171 205", "171,205", "abcdef", "\xab\xcd\xef"} {
		if bytes.Contains(text, []byte(form)) {
			t.Errorf("the secret appears as %q in %s", form, text)
		}
	}
}

func FuzzExtractAndRewrite(f *testing.F) {
	b, _ := encode(f, payment("a", "1"), payment("", "2"), payment("a", "3"))
	f.Add(b)
	for _, codec := range codectest.Codecs {
		f.Add(codec.Compress(b))
	}
	s := stateWith(testSettings())
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < batch.HeaderSize {
			return
		}
		b = slices.Clone(b)
		batch.SetCodec(b, int8(b[22]&7%5)) // repairs the length and the CRC
		h, fault := batch.CheckProduce(b)
		if fault != batch.FaultNone {
			return
		}
		k, err := s.Scheme().ExtractBatch(&testCodecs, b, h)
		if err != nil {
			return
		}
		v, err := s.Decide(&k, store{}.lookup, nil)
		if must(t, err); len(v.Added)+len(v.Dropped)+int(k.Missing) != int(h.Count) {
			t.Fatalf("verdict %+v for keys %+v", v, k)
		}
		if v.Outcome == Mixed {
			checkRewrite(t, b, v.Dropped)
		}
	})
}

func BenchmarkExtract(b *testing.B) {
	records := make([]kmsg.Record, 100)
	for i := range records {
		records[i] = payment("123e4567-e89b-12d3-a456-426614174"+strconv.Itoa(100+i), strings.Repeat("v", 1024))
	}
	raw, h := encode(b, records...)
	for _, by := range []By{ByHeader, ByContent} {
		b.Run(by.String(), func(b *testing.B) {
			s := NewScheme(Settings{By: by, Header: "id"}, testSecret())
			b.ReportAllocs()
			for b.Loop() {
				_, err := s.Extract(raw[batch.HeaderSize:], h)
				must(b, err)
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*len(records)), "ns/record")
		})
	}
}

func TestLargeBatchUsesTheSharedDecompressor(t *testing.T) {
	b, _ := encode(t, payment("a", string(make([]byte, record.UsualBytesMax))), payment("b", "1"))
	b = codectest.Codecs[1].Compress(b)
	h, _ := batch.ParseHeader(b)
	releases := 0
	codecs := &Codecs{DecompressLarge: func(b []byte, h batch.Header) ([]byte, func(), error) {
		plain, err := record.NewDecompressor(record.WindowMax).Decompress(h, b[batch.HeaderSize:])
		return plain, func() { clear(plain); releases++ }, err
	}}
	if k, err := stateWith(testSettings()).Scheme().ExtractBatch(codecs, b, h); err != nil || len(k.List) != 2 || releases != 1 {
		t.Errorf("ExtractBatch: %d keys and %d releases, want 2 and 1; error: %v", len(k.List), releases, err)
	}
	if _, out, err := Rewrite(codecs, b, h, []int32{0}, len(b)); err != nil || out.Count != 1 || releases != 2 {
		t.Errorf("Rewrite: %d records and %d releases, want 1 and 2; error: %v", out.Count, releases, err)
	}
}
