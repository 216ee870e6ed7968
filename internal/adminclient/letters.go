package adminclient

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// OpenLetters counts a share group's dead letters that are neither retried nor skipped.
type OpenLetters struct {
	// Open is the number of a share group's dead letters that are neither retried nor skipped. It is absent
	// without a dead-letter topic, on a standby, and below cluster version 6.
	Open *int64 `json:"open_dead_letters,omitempty"`
	// OpenUnknown is true if that number is absent because a leader has not told it, and else absent.
	OpenUnknown bool `json:"open_dead_letters_unknown,omitempty"`
}

// CountLetters returns the open dead letters of share groups. It is empty if the cluster lacks the
// operation.
func (c *Client) CountLetters(ctx context.Context, groups []string) map[string]OpenLetters {
	counted := make(map[string]OpenLetters)

	// Only such a name can be part of a retry topic's, and a page of them fits a request.
	groups = slices.DeleteFunc(slices.Clone(groups), func(name string) bool { return len(name) > countedNameMax })
	var err error
	for page := range slices.Chunk(groups, adminapi.CountedGroupsMax) {
		// After an error no further page is requested, so that the caller waits only once.
		var counts map[string]*int64
		if err == nil {
			counts, err = ReadAnyNode(ctx, c, adminapi.CountLetters, adminapi.CountLettersArguments{Groups: page})
		}
		if err != nil && !lacksOperation(err) {
			for _, group := range page {
				counted[group] = OpenLetters{OpenUnknown: true}
			}
		}

		for group, open := range counts {
			counted[group] = OpenLetters{Open: open, OpenUnknown: open == nil}
		}
	}
	return counted
}

const countedNameMax = 249

// addOpenLetters sets the open dead letters of the share groups.
func (c *Client) addOpenLetters(ctx context.Context, groups []Group) {
	var names []string
	for _, g := range groups {
		if g.IsShare() {
			names = append(names, g.Group)
		}
	}

	counted := c.CountLetters(ctx, names)
	for i, g := range groups {
		groups[i].OpenLetters = counted[g.Group]
	}
}

// LookUpLetters returns what has become of dead letters. It waits while the leader builds its index, so the
// result has adminapi.IndexReady or NoIndex. The client needs Options.
func (c *Client) LookUpLetters(ctx context.Context, a adminapi.LettersArguments) (adminapi.LetterStates, error) {
	for {
		found, _, err := callAboutHolds(ctx, c, adminapi.LookUpLetters, a)
		switch {
		case errors.Is(err, ErrNoOrderedQueues): // the cluster is below version 6
			return adminapi.LetterStates{}, nil
		case err != nil:
			return found, AboutTopic(AboutGroup(err, kmsg.ACLOperationDescribe, a.Group), kmsg.ACLOperationRead, a.Topic)
		case found.Index == adminapi.IndexBuilding: // the leader has worked on it for a second
		case found.Index == adminapi.IndexReady && (len(found.States) != len(a.Letters) || len(found.Letters) != len(a.Holds)):
			return found, ErrMissingResult
		default:
			return found, nil
		}
	}
}
