package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// The results of a KeyCheck.
const (
	CheckPassed = "passed"
	CheckFailed = "failed"
	NotChecked  = "not_checked"
)

// KeyCheck is one check of idempotency keys across partitions.
type KeyCheck struct {
	// Name is "racing_copies", "new_partition", "no_record_key", "header_case", "conflict", "lookup"
	// or "counters".
	Name   string `json:"name"`
	Result string `json:"result"` // "passed", "failed" or "not_checked"
	Text   string `json:"text"`   // what was found, or why nothing was checked
}

// keyCheckNames has the name of each keyCase, and then those of the checks that span all cases.
var keyCheckNames = []string{"racing_copies", "new_partition", "no_record_key", "header_case", "conflict", "lookup", "counters"}

// violationError fails a KeyCheck.
type violationError struct{ error }

// unsupportedError means that the cluster's version, limits or ACLs rule out a KeyCheck. Any other
// reason for leaving it out makes the run inconclusive.
type unsupportedError struct{ error }

// check sends the remaining copies, and returns a result for each of keyCheckNames.
func (k *keyTopic) check(ctx context.Context) (checks []KeyCheck) {
	add := func(text string, err error) {
		c := KeyCheck{keyCheckNames[len(checks)], CheckPassed, text}
		switch err.(type) {
		case nil:
		case violationError:
			c.Result, c.Text = CheckFailed, err.Error()
		case unsupportedError:
			c.Result, c.Text = NotChecked, err.Error()
		default:
			c.Result, c.Text = NotChecked, err.Error()
			k.r.Doubt("%v", err)
		}
		checks = append(checks, c)
	}
	if err := k.runChecks(ctx, add); err != nil {
		for range keyCheckNames {
			add("", err)
		}
	}
	return checks
}

// runChecks either passes the outcome of each check to add, or returns why none can run.
func (k *keyTopic) runChecks(ctx context.Context, add func(string, error)) error {
	if k.err != nil {
		return k.err
	}
	k.r.Logf("checking idempotency keys across partitions")
	if err := k.sendCopies(ctx); err != nil {
		return err
	}
	c, err := k.r.NewClient(k.r.Security.Dialer(workload.ResponseTimeout), adminclient.Options()...)
	if err != nil {
		return err
	}
	defer c.Close()
	reader, all := NewTopicReader(c.Conns, k.topic.Name, k.r.Admin.Timeout), slices.Concat(k.acknowledged[:]...)
	content, err := reader.Content(ctx, all)
	if err != nil {
		return err
	}
	for c := range keyCases {
		add(k.checkCase(c, content))
	}
	add(checkLookup(ctx, reader, content))
	add(checkCounters(ctx, reader, content, len(all)))
	return nil
}

func (k *keyTopic) checkCase(c keyCase, content history.TopicContent) (string, error) {
	result := content.Check(k.acknowledged[c])
	text := fmt.Sprintf("%d records with %d keys sent, %d stored", result.Sends, keysPerCase, result.Records)
	switch {
	case !result.OK():
		return "", violationError{fmt.Errorf("%s: %v", text, result.Examples[0])}
	case c == addedPartition:
		return text, k.growErr
	case c == conflict && len(content.Conflicts) != 1:
		return "", violationError{fmt.Errorf("one conflict was kept %d times", len(content.Conflicts))}
	case c == conflict:
		text += ", 1 conflict kept"
	}
	return text, nil
}

// checkLookup looks up the first key of each case, and one that was never sent.
func checkLookup(ctx context.Context, reader *TopicReader, content history.TopicContent) (string, error) {
	copies := content.Copies()
	for c := range keyCases + 1 {
		key := int64(c) * keysPerCase
		found, err := keylookup.Find(ctx, reader.client.Conns, reader.topic.Name, strconv.AppendInt(nil, key, 10))
		if err := cmp.Or(err, found.Incomplete); err != nil {
			return "", fmt.Errorf("look up a key: %w", err)
		}
		var got, want []string
		for _, h := range found.Holders {
			got = append(got, formatPlace(h.Partition, h.Offset))
		}
		for _, stored := range copies[key] {
			want = append(want, formatPlace(stored.Partition, int64(stored.Offset)))
		}
		if !slices.Equal(got, want) {
			return "", violationError{fmt.Errorf("key %d is at %v, but the lookup returned %v", key, want, got)}
		}
	}
	return fmt.Sprintf("%d keys found at their offsets, and an unused key not found", keyCases), nil
}

func formatPlace(partition int32, offset int64) string {
	return fmt.Sprintf("partition %d offset %d", partition, offset)
}

// checkCounters compares the counters with the logs. The producers were idempotent, so each of the
// acknowledged records counts once.
func checkCounters(ctx context.Context, reader *TopicReader, content history.TopicContent, acknowledged int) (string, error) {
	var stored, duplicates, conflicts int64
	records := 0
	for partition, log := range content.Logs {
		totals, err := reader.Totals(ctx, int32(partition))
		if err != nil {
			return "", err
		}
		stored, duplicates, conflicts = stored+totals.Stored, duplicates+totals.Duplicate, conflicts+totals.Conflicting
		records += len(log.Records)
	}
	const format = "stored %d, duplicates %d, conflicts %d"
	got, want := fmt.Sprintf(format, stored, duplicates, conflicts), fmt.Sprintf(format, records, acknowledged-records-1, 1)
	if got != want {
		return "", violationError{errors.New(got + "; want " + want)}
	}
	return got, nil
}
