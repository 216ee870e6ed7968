package keyrules

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A batch is written as its records, which commas separate. A record is KEY=VALUE, followed by its
// headers as NAME:VALUE. So "=1 id:a, k=2" has a record with an empty key, the value 1 and the
// header id with the value a, and a record with the key k and the value 2.

// parseRecord returns the record that text describes.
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

// parseBatch returns the batch that text describes.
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
		"one more header":               {"=1 trace:1", "=1 trace:1 trace:2", ChangedHeaders},
		"another header value":          {"=1 trace:1", "=1 trace:2", ChangedHeaders},
		"a header fewer":                {"=1 trace:1", "=1", ChangedHeaders},
		"an empty idempotency key":      {"=1", "=1 id:", ChangedHeaders},
		"another value":                 {"=1", "=2", OtherRecords},
		"another record key":            {"=1", "k=1", OtherRecords},
		"a new idempotency key":         {"=1", "=1 id:a", OtherRecords},
		"same key, another value":       {"=1 id:a", "=2 id:a", ChangedPayloads},
		"a second idempotency key":      {"=1 id:a", "=1 id:a id:b", ChangedKeys},
		"a third idempotency key":       {"=1 id:a id:b", "=2 id:a id:b id:c", ChangedKeys},
		"a delayed earlier attempt":     {"=1 id:a id:b id:c", "=1 id:a id:b", ChangedKeys},
		"another idempotency key":       {"=1 id:a", "=1 id:b", OtherRecords},
		"no idempotency key":            {"=1 id:a", "=1", OtherRecords},
		"only an inherited key is same": {"=1 id:x id:a", "=1 id:x id:b", OtherRecords},
		"only an inherited key":         {"=1 id:x id:a", "=2 id:x", OtherRecords},
		"key in another header":         {"=1 id:a", "=1 ID:a", OtherRecords},
		"one record changed":            {"=1 id:a, =2 id:b", "=1 id:a, =3 id:b", ChangedPayloads},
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
	wantLikeness(t, Settings{By: ByKey, Header: "id"}, original, sent, ChangedPayloads)
	wantLikeness(t, Settings{By: ByHeader, Header: "id"}, original, sent, OtherRecords)
	wantLikeness(t, Settings{By: ByKey, Header: "id"}, original, parseBatch(t, "l=1"), OtherRecords)

	// The header may name a request with several records.
	original, sent = parseBatch(t, "k=1 id:a"), parseBatch(t, "l=1 id:a")
	wantLikeness(t, Settings{By: ByKey, Header: "id"}, original, sent, OtherRecords)
	wantLikeness(t, Settings{By: ByHeader, Header: "id"}, original, sent, ChangedPayloads)
}

func TestRetryRuleFollowsTheHeaderMatch(t *testing.T) {
	original, sent := parseBatch(t, "=1 ID:a"), parseBatch(t, "=2 ID:a Id:b")
	wantLikeness(t, Settings{Header: "id", IgnoreCase: true}, original, sent, ChangedKeys)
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
	original := extract(t, scheme, parseRecord("=1 id:a"), parseRecord("=2"), parseRecord("=3 id:b"))
	compare := func(s *Scheme, sent string, d Digest) Likeness {
		b := parseBatch(t, sent)
		h, _ := batch.ParseHeader(b)
		result, err := s.CompareDigest(new(Codecs), b, h, d, SameRecords)
		must(t, err)
		return result
	}

	for kind, ofOtherValue := range map[DigestKind]Likeness{DigestOfKeys: SameRecords, DigestOfPayloads: OtherRecords} {
		for sent, want := range map[string]Likeness{
			"=1 id:a, =2, =3 id:b":                     SameRecords,
			"=1 id:a, =2, =4 id:b":                     ofOtherValue,
			"=1 id:a id:c id:d, =2, =3 id:b id:e id:f": ChangedKeys,
			"=1 id:a id:c, =2, =3 id:x id:b id:e":      ChangedKeys,
			"=1 id:a id:c, =2, =3 id:x id:e":           OtherRecords,
			"=3 id:b, =2, =1 id:a":                     OtherRecords,
			"=1, =2, =3":                               OtherRecords,
		} {
			if got := compare(scheme, sent, original.Digest(kind)); got != want {
				t.Errorf("kind %#x, %q: result = %d, want %d", kind, sent, got, want)
			}
		}
	}

	manyAttempts := "=1 id:a" + strings.Repeat(" id:x", maxEarlierAttempts+1)
	if got := compare(scheme, manyAttempts, original.Digest(DigestOfKeys)); got != UnknownRecords {
		t.Errorf("beyond the limit of attempts: result = %d, want UnknownRecords", got)
	}

	const same = "=1 id:a, =2, =3 id:b"
	otherScheme := NewScheme(hashedSettings(), Secret{1})
	if compare(otherScheme, same, original.Digest(DigestOfKeys)) != UnknownRecords || compare(scheme, same, Digest{}) != UnknownRecords {
		t.Error("a digest of another scheme, or none, was compared")
	}
}
