package api

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/read"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// sendBytesPerSecond is the slowest rate at which a client may take a record that exceeds a page.
const sendBytesPerSecond = 1 << 20

func consumeRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/groups/{group}/records",
			[]string{"group", "topic", "partition", "auto_offset_reset", "limit", "wait_ms", "isolation_level", "decode", "raw_keys"}, consumeRecords},
		{http.MethodPost, "/v1/groups/{group}/offsets", []string{"group"}, commitOffsets},
	}
}

// consumerGroup returns the group in the path, if the caller may read as that group. OffsetFetch
// alone would be content with DESCRIBE.
func (c *call) consumerGroup(api kmsg.Key) (string, error) {
	group, err := c.name("group")
	if err != nil {
		return "", err
	}
	return group, c.authorize(api, acl.Read, acl.Group(group))
}

// consumedTopic returns the metadata of a topic, if the caller may read it.
func (c *call) consumedTopic(api kmsg.Key, name string) (row kmsg.MetadataResponseTopic, err error) {
	if err := checkTopicName(name); err != nil {
		return row, err
	}
	if err := c.authorize(api, acl.Read, acl.Topic(name)); err != nil {
		return row, err
	}
	row, err = c.topicMetadata(kmsg.MetadataRequestTopic{Topic: &name})
	return row, topicLookupError(name, err)
}

// withCoordinator runs f with a client for a group's coordinator, and ends the call's turns.
func (c *call) withCoordinator(f func(*adminclient.Client) error) error {
	if err := c.awaitClient(); err != nil {
		return err
	}
	defer c.release()
	_, err := withOwnClient(func(c *call) (any, error) {
		admin := c.admin()
		admin.Timeouts.Request = resetTimeout
		return nil, f(admin)
	})(c)
	return err
}

func consumeRecords(c *call) (any, error) {
	q, queryErr := c.recordQuery()
	reset, resetErr := c.offsetReset()
	schemas, decodeErr := c.requestedSchemas()
	if err := cmp.Or(queryErr, resetErr, decodeErr); err != nil {
		return nil, err
	}
	q.Topic, q.Schemas = c.query.Get("topic"), schemas
	if !c.query.Has("topic") {
		return nil, badRequest("the parameter topic is required")
	}
	group, err := c.consumerGroup(kmsg.OffsetFetch)
	if err != nil {
		return nil, err
	}
	from, end := read.Resume{Reset: reset, Reserve: c.reserveLargeRecord}, c.api.cfg.Now().Add(q.Wait)
	if err := c.withCoordinator(func(admin *adminclient.Client) error { return c.fetchPosition(admin, group, q, &from) }); err != nil {
		return nil, consumeError(err)
	}
	var page *read.Consumed
	q.Wait = end.Sub(c.api.cfg.Now())
	err = c.poll(&q, func(caller *scan.Caller) (done bool, err error) {
		page, err = read.Consume(c.ctx, c.api.source, caller, q, from)
		return err == nil && (len(page.Records) > 0 || page.More || page.Incomplete != nil), err
	})
	if err != nil {
		return nil, consumeError(err)
	}
	commit := offsetCommit{Topic: q.Topic, TopicID: adminclient.FormatTopicID(from.TopicID), Offsets: []offsetMove{}}
	for i, next := range page.Next {
		move := offsetMove{Partition: new(max(q.Partition, 0) + int32(i)), Offset: &next}
		if from.Committed[i] >= 0 {
			move.Committed = &from.Committed[i]
		}
		if next >= 0 { // also if it has not moved, because each offset expires on its own
			commit.Offsets = append(commit.Offsets, move)
		}
	}
	c.auditRead(newReading(q.Topic, "as group "+group).addWhole(page.Records))
	return nil, writeConsumed(c.w, page, commit)
}

// offsetReset parses the parameter auto_offset_reset.
func (c *call) offsetReset() (read.OffsetReset, error) {
	text := c.query.Get("auto_offset_reset")
	choices := map[string]read.OffsetReset{"earliest": read.ResetEarliest, "latest": read.ResetLatest, "none": read.ResetNone}
	reset, ok := choices[strings.ToLower(text)]
	if !ok && c.query.Has("auto_offset_reset") {
		return reset, badRequest("invalid value %.100q for auto_offset_reset: must be earliest, latest or none", text)
	}
	return reset, nil
}

// fetchPosition sets the topic ID and the committed offsets of from. It gets the ID first, so that
// no offset of a deleted topic is applied to a new one.
func (c *call) fetchPosition(admin *adminclient.Client, group string, q read.Query, from *read.Resume) error {
	topic, err := c.consumedTopic(kmsg.Fetch, q.Topic)
	if err != nil {
		return err
	}
	var partitions []int32
	for _, p := range topic.Partitions {
		if q.Partition == scan.AllPartitions || q.Partition == p.Partition {
			partitions = append(partitions, p.Partition)
		}
	}
	if partitions == nil {
		return fmt.Errorf("topic %s, partition %d: %w", q.Topic, q.Partition, recordclient.ErrNoPartition)
	}
	if err := c.checkNoMembers(admin, group); err != nil {
		return err
	}
	committed, err := admin.StableOffsets(c.ctx, group, q.Topic, topic.TopicID, partitions)
	if err != nil {
		return fmt.Errorf("fetch offsets of group %.200q: %w", group, err)
	}
	from.TopicID = topic.TopicID
	for _, partition := range partitions { // OnceMQ lists them in order
		from.Committed = append(from.Committed, committed[partition])
	}
	return nil
}

// reserveLargeRecord waits for the memory of a response with one large record. It ends the call's
// other turns, so that a slow receiver delays only other large records.
func (c *call) reserveLargeRecord(bytes int64) error {
	c.release()
	if err := c.await(c.api.largeRecords, bytes); err != nil {
		return err
	}
	deadline := c.api.cfg.Now().Add(downloadPauseMax + time.Duration(bytes/sendBytesPerSecond)*time.Second)
	_ = http.NewResponseController(c.w).SetWriteDeadline(deadline) // otherwise the server's deadline holds
	return nil
}

// writeConsumed streams a page. The commit follows the records, so a response that was cut off has
// none. It fails only before it has written anything.
func writeConsumed(w http.ResponseWriter, page *read.Consumed, commit offsetCommit) error {
	rest, err := json.Marshal(struct {
		Commit   offsetCommit `json:"commit"`
		More     bool         `json:"more"`
		Warnings []string     `json:"warnings,omitempty"`
	}{commit, page.More, warnings(page.Incomplete)})
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	w.Header().Set("Content-Type", "application/json")
	out := bufio.NewWriterSize(w, 32<<10)
	out.WriteString(`{"records":[`)
	for i, r := range page.Records {
		if i > 0 {
			out.WriteString(",")
		}
		r.WriteJSON(out)
	}
	out.WriteString("]," + escape.JSON(string(rest[1:])) + "\n")
	_ = out.Flush() // the client has gone
	return nil
}

// consumeError gives the errors of a read or commit for a group their status.
func consumeError(err error) error {
	switch {
	case errors.Is(err, adminclient.ErrMemberJoined):
		return newError(http.StatusConflict, kerr.NonEmptyGroup.Message, "%v", err)
	case errors.Is(err, adminclient.ErrPendingOffset):
		return newError(http.StatusServiceUnavailable, kerr.UnstableOffsetCommit.Message, "%v", err)
	case errors.Is(err, read.ErrNoOffset):
		return newError(http.StatusConflict, "NO_OFFSET_FOR_PARTITION", "%v", err)
	case errors.Is(err, read.ErrOutOfRange):
		return newError(http.StatusConflict, kerr.OffsetOutOfRange.Message, "%v; reset the group, or pass auto_offset_reset=earliest", err)
	case errors.Is(err, kerr.UnknownTopicID):
		err = recordclient.ErrRecreated
	}
	return decodeError(err)
}
