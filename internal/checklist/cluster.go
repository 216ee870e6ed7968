package checklist

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// This file has the checks of the nodes, the share groups and the cluster as a whole.

// ErrNodeDown is the error for what only a node that is down could tell.
var ErrNodeDown = errors.New("it is down")

// nodesWith returns the nodes whose value of a setting is known, and makes them the scope of the check.
func (v *verdict) nodesWith(s *Snapshot, setting string) (list []*Node) {
	v.incomplete(s.ClusterErr)
	for i := range s.Nodes {
		n := &s.Nodes[i]
		err := n.Configs.Err
		if _, reported := n.Configs.Values[setting]; err == nil && !reported {
			err = fmt.Errorf("its release does not have %s", setting)
		}
		if v.knows(n.subject(), err) {
			list = append(list, n)
		}
	}

	v.Scope = count(len(list), "node")
	return list
}

// restartWith returns the fix for a static setting. A flag would work too, but only until the next start.
func restartWith(line string) string {
	return "Add `" + line + "` under [broker] in the configuration file of each of these nodes, and restart them one at a time."
}

func checkSequenceReuse(v *verdict, s *Snapshot) {
	const risk = "New records that a faulty client sends with used sequence numbers are acknowledged and lost."
	const problem = settings.SequenceReuseSetting + " is acknowledge"

	topics := v.topics(s, "topic", func(t *Topic) bool { return t.IsOrdinary() && v.knows(t.subject(), t.Configs.Err) })
	for _, t := range topics {
		if t.Configs.Own[settings.SequenceReuseSetting] && t.Configs.Values[settings.SequenceReuseSetting] != "reject" {
			v.addSetting(t, advice{risk, "Make the topic reject such records."}, settings.SequenceReuseSetting+"=reject", problem)
		}
	}

	// The nodes' value does not matter if every topic has its own.
	if len(topics) > 0 && !slices.ContainsFunc(topics, func(t *Topic) bool { return !t.Configs.Own[settings.SequenceReuseSetting] }) {
		return
	}

	for _, n := range v.nodesWith(s, settings.SequenceReuseSetting) {
		fix := restartWith(settings.SequenceReuseSetting+` = "reject"`) + " Or set it on every topic."
		if n.Configs.Own[settings.SequenceReuseSetting] {
			fix = "Set producer.sequence.reuse=reject with kafka-configs.sh, whose earlier value overrides the nodes' own, or set it on every topic."
		}
		if n.Configs.Values[settings.SequenceReuseSetting] != "reject" {
			v.add(n.subject(), advice{risk, fix}, "", problem)
		}
	}
	v.Scope += " and " + count(len(topics), "topic")
}

func checkDeadLetters(v *verdict, s *Snapshot) {
	const waits = "A failed record waits for its dead letter, and enough of them stop the queue."

	v.incomplete(s.GroupsErrs...)
	v.SkippedTopics = s.SkippedTopics

	examined := 0
	for i := range s.Groups {
		g := &s.Groups[i]
		if !v.knows(g.subject(), g.Configs.Err) {
			continue
		}
		v.knows(g.subject(), g.DeadLettersErr)
		examined++

		create := v.command("group create", g.Name, queueFlags(g)...)
		switch {
		case g.KeepsFailedRecords(), g.RetriesForever():
		case isCopied(g, s.Topics):
			v.add(g.subject(), advice{
				"After a promotion, a record that fails could not be retried.",
				"The copier would undo a change here. Make the group a queue on the source and copy its topics, or wait for the promotion.",
			}, "", "it does not keep its failed records")
		case g.DeadLetterTopic() == "":
			if g.Configs.Own[settings.DeadLetterTopicSetting] { // group create keeps a group's own settings
				create = v.command("group alter", g.Name, "--delete-config", settings.DeadLetterTopicSetting) + " && " + create
			}
			v.add(g.subject(), advice{
				"A record that fails its last attempt is dropped.",
				"Make the group a queue with dead letters, and subscribe its workers to retry.GROUP too; see docs/queues.md.",
			}, create, "it has no dead-letter topic")
		case g.DeadLettersMissing:
			v.add(g.subject(), advice{waits, "Create the queue again, which adds the topic."},
				create, "its dead-letter topic "+g.DeadLetterTopic()+" does not exist")
		case g.DeadLettersDisabled:
			v.add(g.subject(), advice{waits, "Let the topic accept dead letters."},
				v.command("topic alter", g.DeadLetterTopic(), "--config", settings.DeadLetterQueueSetting+"=true"),
				"its dead-letter topic has "+settings.DeadLetterQueueSetting+"=false")
		default:
			v.add(g.subject(), advice{
				"A dead letter only names its record, so the record cannot be retried.",
				"Copy the failed records into their dead letters.",
			}, v.command("group alter", g.Name, "--config", settings.DeadLetterCopySetting+"=true"), settings.DeadLetterCopySetting+" is false")
		}
	}
	v.Scope = count(examined, "share group")
}

// isCopied reports whether a group reads a mirror, in which case the copier sets its configs.
func isCopied(g *Group, topics []Topic) bool {
	return slices.ContainsFunc(topics, func(t Topic) bool { return t.Mirror != nil && slices.Contains(g.Topics, t.Name) })
}

// queueFlags returns the flags of `oncemq group create` for a group that exists.
func queueFlags(g *Group) []string {
	if len(g.Topics) == 0 {
		return []string{"--share", "--topic", "TOPIC"}
	}

	flags := []string{"--share"}
	for _, topic := range g.Topics {
		flags = append(flags, "--topic", textfile.ShellWord(topic))
	}
	return flags
}

func checkSecurity(v *verdict, s *Snapshot) {
	const risk = "Anyone who reaches a node can read, write and delete every topic."

	v.Scope = "the cluster"
	if v.incomplete(s.ACLsErr) {
		return
	}

	if s.ACLs.Mode != "enforce" {
		v.add(theCluster, advice{risk, "Give each application a user and ACLs as in docs/security.md, and only then enforce them."},
			v.command("acl mode enforce", ""), "the ACL mode is "+s.ACLs.Mode)
	}
	if slices.Contains(s.ACLs.SuperUsers, string(security.Anonymous)) {
		v.add(theCluster, advice{risk, "Remove User:ANONYMOUS from super.users, and restart the nodes."}, "", "clients without a login are super users")
	}

	v.incomplete(s.PublicACLsErr)
	for _, a := range s.PublicACLs {
		if endangersPayments(a, s.Topics) {
			v.add(theCluster, advice{
				"Every client has this right, or at least every one without a login.",
				"Give each application a user and its own ACLs, and then remove this ACL with `oncemq acl delete`.",
			}, "", "it has the ACL: "+a.String())
		}
	}
}

// endangersPayments reports whether an ACL lets any host do more than describe the cluster, all topics,
// a payment topic or a queue's own topic. One for other topics can be deliberate.
func endangersPayments(a adminapi.ACL, topics []Topic) bool {
	harmless := []kmsg.ACLOperation{kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationIdempotentWrite}
	anyHost := a.Host == acl.Wildcard || strings.HasSuffix(a.Host, "/0")
	if a.Permission != kmsg.ACLPermissionTypeAllow || !anyHost || slices.Contains(harmless, a.Operation) {
		return false
	}
	if a.Type != kmsg.ACLResourceTypeTopic {
		return a.Type == kmsg.ACLResourceTypeCluster
	}

	prefixed := a.Pattern == kmsg.ACLResourcePatternTypePrefixed
	if !prefixed && a.Name == acl.Wildcard {
		return true
	}
	return slices.ContainsFunc(topics, func(t Topic) bool {
		return (t.Payments || t.Queue) && (t.Name == a.Name || prefixed && strings.HasPrefix(t.Name, a.Name))
	})
}

func checkClusterVersion(v *verdict, s *Snapshot) {
	v.Scope = "the cluster"
	v.incomplete(s.ClusterErr)

	newest := s.Version
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if n.VersionMax == 0 {
			v.knows(n.subject(), ErrNodeDown)
		}
		newest = max(newest, n.VersionMax)
	}

	if newest > s.Version {
		v.add(theCluster, advice{
			"Until an upgrade is finalized, the protections that need the new formats are off.",
			"Upgrade every node, and finalize once you are sure that you will not roll back.",
		}, v.command("cluster finalize", ""), fmt.Sprintf("its version is %d, and a node supports %d", s.Version, newest))
	}
}
