package keyrules

import "testing"

// Batches are written as in compare_test.go.

func TestRecordsDigestTellsRetriesFromOtherBatches(t *testing.T) {
	plain, byKey, renamed := Settings{Header: "id"}, Settings{Header: "id", By: ByKey}, Settings{Header: "other"}
	for name, k := range map[string]struct {
		original, sent string
		then, now      Settings
		want           Likeness
	}{
		"same":                      {"k=1, l=2", "k=1, l=2", plain, plain, SameRecords},
		"tracing header":            {"k=1", "k=1 trace:2", plain, plain, SameRecords},
		"other value":               {"k=1, l=2", "k=1, l=3", plain, plain, OtherRecords},
		"other record key":          {"k=1", "l=1", plain, plain, OtherRecords},
		"other order":               {"k=1, l=2", "l=2, k=1", plain, plain, OtherRecords},
		"new idempotency key":       {"k=1", "k=1 id:a", plain, plain, OtherRecords},
		"other idempotency key":     {"k=1 id:a", "k=1 id:b", plain, plain, OtherRecords},
		"value encoded again":       {"k=1 id:a", "k=2 id:a", plain, plain, SameRecords},
		"second idempotency key":    {"k=1 id:a", "k=2 id:a id:b", plain, plain, UnknownRecords},
		"delayed first attempt":     {"k=1 id:a id:b", "k=1 id:a", plain, plain, SameRecords},
		"by key, other value":       {"k=1", "k=2", byKey, byKey, SameRecords},
		"by key, other record key":  {"k=1", "l=1", byKey, byKey, OtherRecords},
		"other settings, no keys":   {"k=1", "k=1", plain, renamed, SameRecords},
		"other settings, other key": {"k=1 id:a", "k=1 id:a", plain, renamed, UnknownRecords},
		"keys turned on":            {"k=1", "k=1", plain, byKey, UnknownRecords},
	} {
		codecs := new(Codecs)
		digest, err := codecs.DigestRecords(k.then, parseBatch(t, k.original))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := codecs.CompareRecordsDigest(k.now, parseBatch(t, k.sent), digest); got != k.want || err != nil {
			t.Errorf("%s: CompareRecordsDigest = %d, %v; want %d", name, got, err, k.want)
		}
	}
}
