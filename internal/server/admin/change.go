package admin

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// changeFailure returns the code and message for a failed change of the metadata. outcome tells the
// client what a timeout leaves open.
func (h *Handler) changeFailure(err error, outcome string) (errcode.Code, string) {
	code := errcode.OfChange(err)
	text := h.ErrorMessage(code, err)
	if code == errcode.RequestTimedOut {
		text += "; " + outcome
	}
	return code, text
}

// newTopicsMax limits the topics that one request creates or validates. Each returns all its
// configs, which take a hundred times the bytes of the request.
const newTopicsMax = 20_000

var msgOverQuota = fmt.Sprintf("one request creates at most %d topics and %d partitions: send the rest in another", newTopicsMax, metadata.PartitionsMax)

// creationQuota counts what one request creates or validates. Without it, a few bytes for each
// topic would make the node assign replicas for 10,000 partitions each.
type creationQuota struct{ topics, partitions int }

// takeTopic reports whether the request may create one more topic.
func (q *creationQuota) takeTopic() bool {
	q.topics++
	return q.topics <= newTopicsMax
}

// takePartitions reports whether the request may add n partitions to a topic. An invalid n passes,
// since the node rejects it at once with the better error.
func (q *creationQuota) takePartitions(n int) bool {
	if n < 1 || n > metadata.PartitionsPerTopicMax {
		return true
	}
	q.partitions += n
	return q.partitions <= metadata.PartitionsMax
}
