package keyrules

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// parseRecord returns a record such as "key=value id:a trace:1", which has two headers.
func parseRecord(text string) (r kmsg.Record) {
	words := strings.Fields(text)
	key, value, _ := strings.Cut(words[0], "=")
	r.Key, r.Value = []byte(key), []byte(value)
	for _, header := range words[1:] {
		name, value, _ := strings.Cut(header, ":")
		r.Headers = append(r.Headers, kmsg.Header{Key: name, Value: []byte(value)})
	}
	return r
}

// parseBatch returns a batch of records as in parseRecord, which commas separate.
func parseBatch(t *testing.T, text string) []byte {
	t.Helper()
	var records []kmsg.Record
	for r := range strings.SplitSeq(text, ",") {
		records = append(records, parseRecord(r))
	}
	b, _ := encode(t, records...)
	return b
}

func wantLikeness(t *testing.T, s Settings, stored, sent []byte, want Likeness) {
	t.Helper()
	if got, err := new(Codecs).CompareRetry(s, stored, sent); got != want || err != nil {
		t.Errorf("dedup.by=%v: CompareRetry = %d, %v; want %d", s.By, got, err, want)
	}
}

func TestRetryRuleIsTheSameOnEveryTopic(t *testing.T) {
	for name, k := range map[string]struct {
		original, sent string
		want           Likeness
	}{
		"equal":                         {"=1 id:a", "=1 id:a", SameRecords},
		"one more header":               {"=1 trace:1", "=1 trace:1 trace:2", ChangedRecords},
		"another header value":          {"=1 trace:1", "=1 trace:2", ChangedRecords},
		"a header fewer":                {"=1 trace:1", "=1", ChangedRecords},
		"an empty idempotency key":      {"=1", "=1 id:", ChangedRecords},
		"another value":                 {"=1", "=2", OtherRecords},
		"another record key":            {"=1", "k=1", OtherRecords},
		"a new idempotency key":         {"=1", "=1 id:a", OtherRecords},
		"same key, another value":       {"=1 id:a", "=2 id:a", ChangedRecords},
		"same key, another record key":  {"k=1 id:a", "l=1 id:a", ChangedRecords},
		"a second idempotency key":      {"=1 id:a", "=1 id:a id:b", ChangedRecords},
		"a third idempotency key":       {"=1 id:a id:b", "=2 id:a id:b id:c", ChangedRecords},
		"a delayed earlier attempt":     {"=1 id:a id:b id:c", "=1 id:a id:b", ChangedRecords},
		"another idempotency key":       {"=1 id:a", "=1 id:b", OtherRecords},
		"no idempotency key":            {"=1 id:a", "=1", OtherRecords},
		"only an inherited key is same": {"=1 id:x id:a", "=1 id:x id:b", OtherRecords},
		"key in another header":         {"=1 id:a", "=1 ID:a", OtherRecords},
		"one record changed":            {"=1 id:a, =2 id:b", "=1 id:a, =3 id:b", ChangedRecords},
		"one record differs":            {"=1 id:a, =2 id:b", "=3 id:a, =2 id:c", OtherRecords},
		"records in another order":      {"=1 id:a, =1 id:b", "=1 id:b, =1 id:a", OtherRecords},
	} {
		t.Run(name, func(t *testing.T) {
			for _, by := range []By{ByNone, ByHeader, ByKey, ByContent} {
				wantLikeness(t, Settings{By: by, Header: "id"}, parseBatch(t, k.original), parseBatch(t, k.sent), k.want)
			}
		})
	}
}

func TestRecordKeyDecidesWhereItIsTheIdempotencyKey(t *testing.T) {
	original, sent := parseBatch(t, "k=1"), parseBatch(t, "k=2")
	wantLikeness(t, Settings{By: ByKey, Header: "id"}, original, sent, ChangedRecords)
	wantLikeness(t, Settings{By: ByHeader, Header: "id"}, original, sent, OtherRecords)
	wantLikeness(t, Settings{By: ByKey, Header: "id"}, original, parseBatch(t, "l=1"), OtherRecords)
}

func TestRetryRuleFollowsTheHeaderMatch(t *testing.T) {
	original, sent := parseBatch(t, "=1 ID:a"), parseBatch(t, "=2 ID:a Id:b")
	wantLikeness(t, Settings{Header: "id", IgnoreCase: true}, original, sent, ChangedRecords)
	wantLikeness(t, Settings{Header: "id"}, original, sent, OtherRecords)
}

// A batch beyond the limit is still told from another one by its first records.
func TestComparisonOfVeryManyRecordsIsIncomplete(t *testing.T) {
	s := Settings{Header: "id"}
	rest := strings.Repeat(", =1", maxOutlineItems)
	original := parseBatch(t, "=1"+rest)
	wantLikeness(t, s, original, parseBatch(t, "=1 trace:1"+rest), UnknownRecords)
	wantLikeness(t, s, original, parseBatch(t, "=2"+rest), OtherRecords)

	manyKeys := parseBatch(t, "=1"+strings.Repeat(" id:b", maxOutlineItems)+" id:a id:c")
	wantLikeness(t, s, parseBatch(t, "=1 id:a"), manyKeys, UnknownRecords)
}

func TestFindResentLooksForTheFirstRecord(t *testing.T) {
	stored := parseBatch(t, "=1, =2 id:a, =3")
	batch.SetOffsetAndTerm(stored, 40, 1)

	for sent, want := range map[string]batch.Offset{"=1": 40, "=9 id:a": 41, "=3, =4": 42, "=4, =3": -1, "=2 id:b": -1} {
		got, err := new(Codecs).FindResent(Settings{Header: "id"}, stored, parseBatch(t, sent))
		if got != want || err != nil {
			t.Errorf("FindResent(%q) = %d, %v; want %d", sent, got, err, want)
		}
	}
}

func TestDigestsOfBothKindsAreCompared(t *testing.T) {
	scheme := NewScheme(hashedSettings(), testSecret())
	original := extract(t, scheme, payment("a", "1"), payment("b", "2"))
	otherValue := extract(t, scheme, payment("a", "1"), payment("b", "3"))
	otherOrder := extract(t, scheme, payment("b", "2"), payment("a", "1"))
	otherScheme := extract(t, NewScheme(hashedSettings(), Secret{1}), payment("a", "1"), payment("b", "2"))

	for kind, ofOtherValue := range map[DigestKind]Likeness{DigestOfKeys: SameRecords, DigestOfPayloads: OtherRecords} {
		d := original.Digest(kind)
		got := [...]Likeness{
			original.CompareDigest(d), otherValue.CompareDigest(d), otherOrder.CompareDigest(d),
			otherScheme.CompareDigest(d), original.CompareDigest(Digest{}),
		}
		if want := [...]Likeness{SameRecords, ofOtherValue, OtherRecords, UnknownRecords, UnknownRecords}; got != want {
			t.Errorf("kind %#x: results = %v, want %v", kind, got, want)
		}
	}
}
