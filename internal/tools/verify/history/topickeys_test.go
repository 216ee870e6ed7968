package history

import (
	"reflect"
	"testing"
)

// In the table, {a, 1, 2} is an acknowledgment of value a in partition 1 at offset 2. A negative
// offset means that the client reported none. In a log, {0, a} is value a at offset 0.
func TestTopicContentCheck(t *testing.T) {
	a, b, twice, absent := Value{Number: 1}, Value{Number: 2}, Value{Number: 3}, Value{Number: 4}
	stored, unstored, storedTwice := Value{1, 1}, Value{2, 1}, Value{3, 1}
	content := TopicContent{
		Logs: []Read{
			{End: 2, Records: []Record{{0, a}, {1, twice}}},
			{End: 3, Records: []Record{{0, b}, {1, twice}}},
		},
		Conflicts: []Value{stored, storedTwice, storedTwice},
	}
	for name, c := range map[string]struct {
		acknowledged []Copy
		want         Result
	}{
		"original, gap and negative offset": {[]Copy{{a, 0, 0}, {a, 0, 0}, {a, 1, 2}, {a, 1, -1 << 31}}, Result{}},
		"conflict that is kept":             {[]Copy{{stored, 1, -1}}, Result{}},
		"conflict without a dead letter":    {[]Copy{{a, 0, 0}, {unstored, 1, -1}, {unstored, 0, 0}}, Result{Lost: 1}},
		"conflict with two dead letters":    {[]Copy{{storedTwice, 1, -1}}, Result{Duplicate: 1}},
		"stored in two partitions":          {[]Copy{{twice, 0, 1}, {twice, 1, 1}}, Result{Duplicate: 1}},
		"dropped in both partitions":        {[]Copy{{absent, 0, -1}, {absent, 1, -1}}, Result{Lost: 1}},
		"offset from another partition":     {[]Copy{{a, 1, 0}}, Result{WrongOffset: 1}},
		"offset beyond the end":             {[]Copy{{a, 0, 2}}, Result{WrongOffset: 1}},
		"one gap for two keys":              {[]Copy{{a, 1, 2}, {b, 1, 2}}, Result{WrongOffset: 1}},
	} {
		got := content.Check(c.acknowledged)
		c.want.Sends, c.want.Records, c.want.Repeats, c.want.Examples = len(c.acknowledged), got.Records, got.Repeats, got.Examples
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
