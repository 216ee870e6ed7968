package admin

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// countLettersWait limits a count, which only accompanies the description of groups.
const countLettersWait = time.Second

// letterStates serves the operations on what has become of dead letters, for one call.
type letterStates struct {
	h *Handler
	c *request.Call
}

// lookUp handles adminapi.LookUpLetters.
func (l letterStates) lookUp(ctx context.Context, a adminapi.LettersArguments) (adminapi.LetterStates, error) {
	if len(a.Letters)+len(a.Holds) > letterlog.IDsMax {
		return adminapi.LetterStates{}, fmt.Errorf("%w: there must be at most %d letters and holds", errcode.ErrInvalidRequest, letterlog.IDsMax)
	}

	find := heldKeys(l).resolver(ctx, string(adminapi.LookUpLetters), request.Rule{Groups: acl.Describe, Topics: acl.Read})
	topic, err := findGroupPartition(&find, a.GroupPartition)
	if err != nil || l.h.Config.Letters == nil {
		return adminapi.LetterStates{}, err
	}

	states, err := l.h.Config.Letters.LookUp(ctx, a.Group, metadata.PartitionID{Topic: topic.ID, Partition: a.Partition}, a.Letters, a.Holds)
	if err != nil {
		return states, rejection{errcode.NotLeaderOrFollower, "the leader of the dead-letter topic or of the retry topic did not respond, or cannot read its log"}
	}
	return states, nil
}

// count handles adminapi.CountLetters.
func (l letterStates) count(ctx context.Context, a adminapi.CountLettersArguments) (map[string]*int64, error) {
	if len(a.Groups) > adminapi.CountedGroupsMax {
		return nil, fmt.Errorf("%w: there must be at most %d groups", errcode.ErrInvalidRequest, adminapi.CountedGroupsMax)
	}
	if l.h.Config.Letters == nil {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, countLettersWait)
	defer cancel()
	action := wire.KeyAdmin.String() + " " + string(adminapi.CountLetters)
	guard := l.h.Guard(ctx, request.Access{Session: l.c.Session, Action: action, Rule: request.Rule{Groups: acl.Describe}})

	allowed := make(map[string]bool, len(a.Groups))
	for _, group := range a.Groups {
		if guard.ListsGroup(group) {
			allowed[group] = true
		}
	}
	return l.h.Config.Letters.Count(ctx, maps.Keys(allowed)), nil
}
