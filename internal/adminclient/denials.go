package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Denial is a denied attempt or a failed login, with its repetitions on all nodes.
type Denial struct {
	ID string `json:"id"` // the same for all repetitions
	adminapi.Denial
	Nodes    []int32  `json:"nodes"`    // the nodes that have denied it
	Remedies []Remedy `json:"remedies"` // the commands that would permit it
}

// Remedy is a command that removes a cause of a denial.
type Remedy struct {
	Purpose string `json:"purpose"` // what the command does
	Command string `json:"command"` // the command, quoted for a POSIX shell
}

var errNodeDown = errors.New("it is down")

// ListDenials returns the recent denials of all nodes, the latest first. It asks first, which names
// the other nodes, and adds those that do not respond to missing. truncated is as in
// adminapi.Denials.
func (c *Client) ListDenials(ctx context.Context, first *kgo.Broker, selected adminapi.DenialsArguments, missing *Failures) (list []Denial, truncated bool, err error) {
	own, err := Call(ctx, first, adminapi.DescribeDenials, selected, c.Timeouts.Request)
	if err != nil {
		return nil, false, fmt.Errorf("list denials: %w", Simplify(err))
	}
	others := make(map[int32][]int32)
	for _, id := range own.Up {
		others[id] = nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()
	byNode := AskNodes(others, func(id int32, _ []int32) Results[int32, adminapi.Denials] {
		got, err := Call(ctx, c.Kafka.Broker(int(id)), adminapi.DescribeDenials, selected, c.Timeouts.Request)
		return Results[int32, adminapi.Denials]{id: {got, err}}
	})
	byNode[own.Node] = Result[adminapi.Denials]{Value: own}
	for _, id := range own.Down {
		byNode[id] = Result[adminapi.Denials]{Err: errNodeDown}
	}
	at := make(map[adminapi.Attempt]int)
	for _, id := range slices.Sorted(slices.Values(slices.Concat(own.Up, own.Down, []int32{own.Node}))) {
		missing.Add(byNode[id].Err, "list the denials of node %d", id)
		truncated = truncated || byNode[id].Value.Truncated
		for _, d := range byNode[id].Value.Denials {
			if _, seen := at[d.Attempt]; !seen {
				at[d.Attempt], list = len(list), append(list, Denial{})
			}
			list[at[d.Attempt]].merge(id, d)
		}
	}
	for i := range list {
		hash := fnv.New64a()
		fmt.Fprintf(hash, "%#v", list[i].Attempt)
		list[i].ID, list[i].Remedies = fmt.Sprintf("%016x", hash.Sum64()), Remedies(list[i].Denial)
	}
	slices.SortFunc(list, func(a, b Denial) int { return cmp.Or(cmp.Compare(b.Last, a.Last), cmp.Compare(a.ID, b.ID)) })
	return list, truncated, nil
}

// merge adds the repetitions on a node. The node with the last one gives the reason.
func (d *Denial) merge(node int32, more adminapi.Denial) {
	count, first := d.Count+more.Count, min(cmp.Or(d.First, more.First), more.First)
	if more.Last >= d.Last {
		d.Denial = more
	}
	d.Count, d.First, d.Nodes = count, first, slices.Compact(append(d.Nodes, node))
}

// Remedies returns the commands that would permit a denied attempt: one for each DENY ACL to
// delete, and then alternatives for a missing ALLOW. The result is never nil.
//
// The names in a denial are a client's choice, and an administrator will paste the command. So
// there is none for a name that `oncemq acl` would take for more than that one resource.
func Remedies(d adminapi.Denial) []Remedy {
	remedies := []Remedy{}
	add := func(purpose, command string) {
		if command != "" {
			remedies = append(remedies, Remedy{purpose, command})
		}
	}
	for _, a := range d.DenyACLs {
		add("Delete the DENY ACL, for all that it covers", DeleteACLCommand(a))
	}
	if !d.NeedsAllow || d.Inexact || strings.Contains(d.Name, "*") {
		return remedies
	}
	allow := func(purpose string, flags ...string) {
		add(purpose, aclCommand("allow", d.Principal, adminapi.ACLResource{Type: d.Type, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: d.Name}, flags...))
	}
	purpose := "Allow this operation"
	if d.Type == kmsg.ACLResourceTypeCluster && d.Operation == kmsg.ACLOperationAlter {
		purpose += ", and with it any change of ACLs and users"
	}
	allow(purpose, "--operation", strings.ToLower(d.Operation.String()))
	// A client's first request only looks the resource up, and does not show what would follow.
	lookup := d.Action == kmsg.Metadata.Name() && d.Operation == kmsg.ACLOperationDescribe || d.Action == kmsg.FindCoordinator.Name()
	if lookup && !d.Probe {
		if d.Type != kmsg.ACLResourceTypeGroup && !slices.Contains(d.AlsoDenied, kmsg.ACLOperationWrite) {
			allow("Or allow all that a producer needs on it", "--produce")
		}
		if d.Type != kmsg.ACLResourceTypeTransactionalId && !slices.Contains(d.AlsoDenied, kmsg.ACLOperationRead) {
			allow("Or allow all that a consumer needs on it", "--consume")
		}
	}
	return remedies
}

// DeleteACLCommand returns the command that deletes exactly one ACL, or "" if its names are not safe
// to paste.
func DeleteACLCommand(a adminapi.ACL) string {
	return aclCommand("delete", a.Principal, a.ACLResource,
		"--permission", strings.ToLower(a.Permission.String()), "--operation", strings.ToLower(a.Operation.String()), "--host", a.Host)
}

// aclCommand returns an `oncemq acl` command, or "" if its names are not safe to paste.
func aclCommand(verb, principal string, r adminapi.ACLResource, flags ...string) string {
	resource, ok := resourceFlags(r)
	if !ok || !isPlain(principal) {
		return ""
	}

	words := slices.Concat([]string{"oncemq", "acl", verb, principal}, flags, resource)
	for i, word := range words {
		words[i] = textfile.ShellWord(word)
	}
	return strings.Join(words, " ")
}

// ResourceFlag returns the flag of `oncemq acl` that names a type of resource.
func ResourceFlag(resource kmsg.ACLResourceType) string {
	return "--" + strings.ReplaceAll(strings.ToLower(resource.String()), "_", "-")
}

// resourceFlags returns the arguments of `oncemq acl` for a resource, or false if there are none.
func resourceFlags(r adminapi.ACLResource) ([]string, bool) {
	flag, prefixed := ResourceFlag(r.Type), r.Pattern == kmsg.ACLResourcePatternTypePrefixed
	if r.Type == kmsg.ACLResourceTypeCluster {
		return []string{flag}, !prefixed
	}
	if prefixed {
		flag += "-prefix"
	}
	list := r.Type == kmsg.ACLResourceTypeTopic && strings.Contains(r.Name, ",") // as --topic takes it
	return []string{flag, r.Name}, isPlain(r.Name) && !list
}

// isPlain reports whether a reader sees all of a word, and whether its quotes also hold in the shell
// fish, where a backslash escapes a quote or another backslash.
func isPlain(word string) bool {
	escapes := strings.Contains(word+"'", `\'`) || strings.Contains(word, `\\`)
	return word != "" && escape.Text(word) == word && strings.TrimSpace(word) == word && !escapes
}
