package queue

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
)

// Selection says which dead letters and held keys to retry or to skip.
type Selection struct {
	// Positions and Keys are both empty for all that the group has when the call begins.
	Positions []Position
	Keys      []adminclient.RecordPosition
	// Topics limits all to the records from these topics. Without it, Retry takes the topics that the group
	// is known to read, and gives the other dead letters the status OtherTopic.
	Topics []string
	// Force includes those with the status Uncertain. Retry then also takes the Positions that are Skipped.
	Force bool
	// DryRun only reports them.
	DryRun bool
	// Rate, unless it is 0, limits the records per second.
	Rate int
}

// Add selects the PARTITION:OFFSET of a dead letter, or the TOPIC:PARTITION:OFFSET of a held key. The error
// wraps ErrInvalid.
func (s *Selection) Add(text string) error {
	if key, err := adminclient.ParseRecordPosition(text); err == nil && topicName.MatchString(key.Topic) {
		s.Keys = append(s.Keys, key)
		return nil
	}

	at, err := ParsePosition(text)
	if err != nil {
		return fmt.Errorf("%w, or the TOPIC:PARTITION:OFFSET of a held key", err)
	}
	s.Positions = append(s.Positions, at)
	return nil
}

// All reports whether nothing is selected by its position.
func (s Selection) All() bool { return len(s.Positions)+len(s.Keys) == 0 }

// Fails reports whether a reported dead letter makes the call a failure. One that lacks its record or its
// hold can never be retried, so it would make every later run for all of them fail. Retry warns of those
// instead, unless a key stays held.
func (s Selection) Fails(l Letter) bool {
	final := l.Status == NoRecord && !l.HoldsKey || l.Status == NotHeld
	return l.Problem != "" && (!final || !s.All())
}

// Tally counts the dead letters that Retry or Skip has reported.
type Tally struct {
	// Skip means that they are those of Skip.
	Skip, DryRun bool

	// Due counts those that are retried or skipped now, or would be without DryRun. Keys is how many of
	// them are held keys that were selected without a dead letter.
	Due, Keys int64
	// Retried and Skipped count those that were closed earlier, and Left the others.
	Retried, Skipped, Left int64
	// Topics divides Due by the topics of the records.
	Topics map[string]int64
}

// Add counts one dead letter.
func (t *Tally) Add(l Letter) {
	switch {
	case l.Sent || t.DryRun && l.due:
		if t.Topics == nil {
			t.Topics = make(map[string]int64)
		}
		t.Due++
		t.Topics[l.Topic]++
		if l.Reason == reasonHeld {
			t.Keys++
		}
	case l.Status == Retried:
		t.Retried++
	case l.Status == Skipped:
		t.Skipped++
	default:
		t.Left++
	}
}

// Empty reports whether no dead letter has been counted.
func (t Tally) Empty() bool { return t.Due+t.Retried+t.Skipped+t.Left == 0 }

func (t Tally) String() string {
	due := humanize.Count(t.Due-t.Keys, "dead letter")
	switch keys := humanize.Count(t.Keys, "held key"); {
	case t.Keys > 0 && t.Keys < t.Due:
		due += " and " + keys
	case t.Keys > 0:
		due = keys
	}

	verb := Retried
	if t.Skip {
		verb = Skipped
	}
	text := fmt.Sprintf("%s %s", verb, due)
	if t.DryRun {
		text = fmt.Sprintf("%s can be %s", due, verb)
	}

	text += fmt.Sprintf("; %s retried earlier", humanize.Int(t.Retried))
	if t.Skipped > 0 {
		text += fmt.Sprintf(", %s skipped earlier", humanize.Int(t.Skipped))
	}
	text += fmt.Sprintf(", %s not possible", humanize.Int(t.Left))
	if t.Due == 0 {
		return text
	}

	var sources []string
	for _, topic := range slices.Sorted(maps.Keys(t.Topics)) {
		sources = append(sources, fmt.Sprintf("%s from %s", humanize.Int(t.Topics[topic]), topic))
	}
	return text + "; " + strings.Join(sources, ", ")
}
