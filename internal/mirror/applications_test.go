package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// These tests write an ACL as "allow USER OPERATIONS TYPE NAME". The cluster has no name.

// The ACLs that docs/reference/security.md lists for a copier with --acls, and for a planned promotion.
var (
	documentedOnSource = []string{
		"allow copier read,describeconfigs topic *",
		"allow copier describe,describeconfigs group *",
		"allow copier describe,describeconfigs cluster",
	}
	documentedOnDestination = []string{
		"allow copier all topic *",
		"allow copier read,delete,alterconfigs group *",
		"allow copier alter,alterconfigs cluster",
	}
)

const (
	cutOverDenial = "deny * write topic *"
	mayHandOver   = "allow copier alter cluster" // on the source of a planned promotion
)

func (s *site) aclsOf(rule string) *kadm.ACLBuilder {
	s.t.Helper()
	words := strings.Fields(rule)
	acls := kadm.NewACLs().ResourcePatternType(kadm.ACLPatternLiteral)

	if words[0] == "allow" {
		acls.Allow("User:" + words[1]).AllowHosts("*")
	} else {
		acls.Deny("User:" + words[1]).DenyHosts("*")
	}

	var operations []kadm.ACLOperation
	for name := range strings.SplitSeq(words[2], ",") {
		op, err := kmsg.ParseACLOperation(name)
		s.must(err)
		operations = append(operations, op)
	}
	acls.Operations(operations...)

	switch words[3] {
	case "topic":
		return acls.Topics(words[4])
	case "group":
		return acls.Groups(words[4])
	}
	return acls.Clusters()
}

func (s *site) createACLs(rules ...string) {
	s.t.Helper()
	for _, rule := range rules {
		created, err := s.Admin.CreateACLs(s.t.Context(), s.aclsOf(rule))
		s.must(err)
		s.must(created[0].Err)
	}
}

func (s *site) deleteACL(rule string) {
	s.t.Helper()
	deleted, err := s.Admin.DeleteACLs(s.t.Context(), s.aclsOf(rule))
	s.must(err)
	if len(deleted[0].Deleted) == 0 {
		s.t.Fatalf("no ACL %q was deleted: %v", rule, deleted[0].Err)
	}
}

// startSecuredPair returns two sites with the users copier, team and worker, the documented ACLs of the
// copier, and the topic pay on the source.
func (w *world) startSecuredPair() (source, standby *site) {
	source, standby = w.startSecuredSite(), w.startSecuredSite()
	for _, s := range []*site{source, standby} {
		for _, name := range []string{"team", "worker"} {
			user := kadm.UpsertSCRAM{User: name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "hunter2"}
			_, err := s.Admin.AlterUserSCRAMs(w.t.Context(), nil, []kadm.UpsertSCRAM{user})
			w.must(err)
		}
	}

	source.createACLs(documentedOnSource...)
	standby.createACLs(documentedOnDestination...)
	source.createTopic("pay", 1)
	return source, standby
}

// loggedIn returns the site with the client of a user.
func (s *site) loggedIn(user string) *site {
	other := *s
	other.login = []kgo.Opt{login(user, "hunter2")}
	other.connect()
	return &other
}

func withLogin(user, password string) func(*mirror.Config) {
	return func(cfg *mirror.Config) {
		cfg.Source = append(cfg.Source, login(user, password))
		cfg.Destination = append(cfg.Destination, login(user, password))
	}
}

var (
	asCopierUser = withLogin("copier", "hunter2")
	asAdminUser  = withLogin("admin", "hunter1")
)

func copyingACLs(cfg *mirror.Config) { cfg.ACLs = true }

// wantStored requires that the checkpoint of topic pay has one difference for each of the texts.
func (c *copier) wantStored(standby *site, texts ...string) {
	c.t.Helper()
	c.checkpoint()
	c.checkpoint() // a difference has the reason of a rejection only from the next comparison

	found := standby.status("pay").Differences
	if len(found) != len(texts) {
		c.t.Fatalf("differences = %v, want %q", found, texts)
	}
	wantText(c.t, "differences", fmt.Sprint(found), texts...)
}

// wantPromotionFails requires that a planned promotion fails, perhaps after waiting, and changes nothing.
func (w *world) wantPromotionFails(cfg mirror.Config, standby *site, texts ...string) {
	w.t.Helper()
	states := standby.states()
	ctx, cancel := context.WithTimeout(w.t.Context(), 6*interval)
	defer cancel()

	_, err := mirror.Promote(ctx, cfg, mirror.Promotion{})
	if !errors.Is(err, mirror.ErrNotReady) {
		w.t.Fatalf("planned promotion: %v, want ErrNotReady", err)
	}
	wantText(w.t, "error", err.Error(), texts...)
	standby.wantStates(states)
}

func (w *world) wantPromotionSucceeds(cfg mirror.Config) {
	w.t.Helper()
	_, err := w.promote(cfg, mirror.Promotion{})
	w.must(err)
}

// configureGroup sets NAME=VALUE, and deletes a NAME without a value.
func (s *site) configureGroup(group string, words ...string) {
	s.t.Helper()
	set := make(map[string]string)
	var reset []string
	for _, word := range words {
		if name, value, assigned := strings.Cut(word, "="); assigned {
			set[name] = value
		} else {
			reset = append(reset, name)
		}
	}
	s.must(s.AlterGroupConfigs(s.t.Context(), group, set, reset, false))
}

// wantGroupConfigs checks what is set on a group, in the order of the names.
func (s *site) wantGroupConfigs(group string, want ...string) {
	s.t.Helper()
	configs, err := s.GroupConfigs(s.t.Context(), group)
	s.must(err)

	var got []string
	for _, config := range configs {
		if config.Source == "group" {
			got = append(got, config.Name+"="+config.Value)
		}
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("configs of group %s = %q, want %q", group, got, want)
	}
}

// startShareGroup gives a share group the start offset 0 in partition 0.
func (s *site) startShareGroup(group, topic string) {
	s.t.Helper()
	s.must(s.CommitReset(s.t.Context(), group, true, []adminclient.ResetPartition{{Topic: topic}}))
}

// createQueueOnPay creates the queue jobs.
func (s *site) createQueueOnPay() {
	s.t.Helper()
	q := queue.Queue{Client: s.Client, Group: "jobs", Now: time.Now}
	_, err := q.Create(s.t.Context(), queue.Spec{Topics: []string{"pay"}})
	s.must(err)
}

// acknowledgeAll runs a member of the share group jobs for ten seconds, and returns the sorted values.
func (s *site) acknowledgeAll(status kgo.AckStatus) (values []string) {
	worker := s.newClient(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("pay"), kgo.WithDecompressor(decompressor{}))
	defer worker.Close()

	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		worker.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			values = append(values, string(r.Value))
			r.Ack(status)
		})
	}
	slices.Sort(values)
	return values
}

var teamACLs = []string{"allow team all topic *", "allow team all group jobs", "allow worker read topic pay", "allow worker read group jobs"}

func TestQueueSwitchesOverWithTheDocumentedACLs(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.createACLs(teamACLs...)
		source.loggedIn("team").createQueueOnPay()
		source.produce("pay", 0, "a")
		source.commit("billing", "pay", 1)
		standby.createACLs("allow ops all cluster", "allow ops all topic *", "allow monitor describe topic *")

		c := w.startCopier(source, standby, asCopierUser, copyingACLs)
		c.wantStored(standby)
		if got := c.Progress().ACLDifferences; got != 3 {
			t.Errorf("ACLDifferences = %d, want the 3 ACLs of the standby's operator and monitor", got)
		}

		source.createACLs(cutOverDenial, mayHandOver)
		c.wantStored(standby)
		w.wantPromotionSucceeds(w.config(source, standby, asCopierUser))
		c.stop()
		for _, rule := range documentedOnDestination {
			standby.deleteACL(rule)
		}

		// The dead letter needs the rights of the source's owner, and not those of the copier.
		standby.deleteACL("allow team all topic *")
		if got := standby.loggedIn("worker").acknowledgeAll(kgo.AckReject); fmt.Sprint(got) != "[a]" {
			t.Fatalf("the worker got %q, want the record a", got)
		}
		standby.wantLog("dlq.jobs", "[0,0) []")

		standby.createACLs("allow team all topic *")
		w.await(func() string {
			if letters := standby.logs("dlq.jobs")[0]; len(letters.records) != 1 || letters.records[0].Value != "a" {
				return fmt.Sprintf("dead letters = %v, want a copy of the record a", letters)
			}
			return ""
		})
	})
}

func TestPlannedPromotionNeedsTheRightsToBeCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		promotion := w.config(source, standby, asAdminUser) // which must not miss the copier's own ACLs
		c := w.startCopier(source, standby, asCopierUser, copyingACLs)
		c.wantStored(standby)

		source.createACLs("deny * delete group jobs", "allow worker write topic pay")
		c.heldBack("could lock the copier out")
		w.wantPromotionFails(promotion, standby, "rights: ", "could lock the copier out")

		c.stop()
		source.deleteACL("deny * delete group jobs")
		w.wantPromotionFails(promotion, standby, "rights: ", "User:worker", "not copied yet")

		c = w.startCopier(source, standby, asCopierUser, copyingACLs)
		c.wantStored(standby)
		source.createACLs("deny copier describe cluster", mayHandOver)
		w.wantPromotionFails(w.config(source, standby, asCopierUser), standby, "read the rights on the source")
		source.deleteACL("deny copier describe cluster")

		standby.deleteACL("allow copier alter,alterconfigs cluster")
		standby.createACLs("allow copier alter,describeconfigs cluster")
		limit := kadm.AlterClientQuotaEntry{
			Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("worker")}},
			Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1e6}},
		}
		_, err := source.Admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{limit})
		w.must(err)
		c.heldBack("change quotas on the destination")
		w.wantPromotionFails(promotion, standby, "rights: ", "producer_byte_rate of user=worker")

		standby.createACLs("allow copier alterconfigs cluster")
		w.wantPromotionSucceeds(promotion)
		standby.loggedIn("worker").produce("pay", 0, "a")
	})
}

func TestGoingBackRevivesNoRevokedACL(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		prod, standby := w.startSecuredPair()
		prod.createACLs("allow worker read topic pay", "allow worker read group unused", "allow team write topic pay")
		prod.createACLs("allow ops all cluster", "allow ops all topic *", "allow dismissed alter cluster")
		c := w.startCaughtUp(prod, standby, asCopierUser, copyingACLs)
		prod.createACLs(cutOverDenial, mayHandOver)
		w.wantPromotionSucceeds(w.config(prod, standby, asCopierUser))
		c.stop()

		// A copier that still runs after the promotion must not bring the ACL back either.
		standby.deleteACL("allow worker read topic pay")
		standby.deleteACL("allow worker read group unused")
		standby.deleteACL("allow dismissed alter cluster")
		c = w.startCopier(prod, standby, asCopierUser, copyingACLs)
		c.heldBack("its name is taken")
		c.stop()

		prod.deleteTopic("pay")
		prod.deleteACL(cutOverDenial)
		standby.createACLs(documentedOnSource...)
		prod.createACLs(documentedOnDestination...)
		c = w.startCopier(standby, prod, asCopierUser, copyingACLs)
		c.wantStored(prod, "oncemq acl delete User:worker --permission allow --operation read", "--group unused", "User:dismissed ALTER")

		standby.createACLs(cutOverDenial)
		back := w.config(standby, prod, asCopierUser)
		w.wantPromotionFails(back, prod, "rights: only the destination has")

		prod.deleteACL("allow dismissed alter cluster")
		prod.deleteACL("allow worker read group unused")
		prod.deleteACL("allow worker read topic pay")
		w.wantPromotionSucceeds(back)
		prod.loggedIn("team").produce("pay", 0, "a")
	})
}

func TestApplicationOfAnOpenSourceNeedsACLsOnTheDestination(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSecuredSite()
		source.createTopic("pay", 1)
		standby.createACLs(documentedOnDestination...)
		onDestination := func(cfg *mirror.Config) { cfg.Destination = append(cfg.Destination, login("copier", "hunter2")) }

		c := w.startCopier(source, standby, onDestination, copyingACLs)
		c.wantStored(standby, "topic pay needs no ACL on the source")
		w.wantPromotionFails(w.config(source, standby, onDestination), standby, "topic pay needs no ACL on the source")

		standby.createACLs("allow app write topic pay")
		w.wantPromotionSucceeds(w.config(source, standby, onDestination))
	})
}

const (
	readsEarliest = "share.auto.offset.reset=earliest"
	longSession   = "consumer.session.timeout.ms=50000"
)

func TestConfigsOfAllKindsOfGroupAreCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createTopic("other", 1)
		source.commit("billing", "pay", 0)
		source.commit("moved", "other", 0)
		source.startShareGroup("jobs", "pay")
		source.configureGroup("jobs", readsEarliest, "share.delivery.count.limit=3")
		source.configureGroup("unstarted", readsEarliest)
		for _, group := range []string{"billing", "moved", "excluded", "local"} {
			source.configureGroup(group, longSession)
		}
		standby.createTopic("own", 1)
		standby.commit("local", "own", 0)
		standby.configureGroup("prepared", readsEarliest)

		selection := selecting("pay", "billing|jobs|unstarted|moved|local|prepared")
		c := w.startCaughtUp(source, standby, selection)
		standby.wantGroupConfigs("jobs", readsEarliest, "share.delivery.count.limit=3")
		standby.wantGroupConfigs("unstarted", readsEarliest)
		standby.wantGroupConfigs("billing", longSession)
		standby.wantGroupConfigs("prepared", readsEarliest)
		for _, group := range []string{"moved", "excluded", "local"} {
			standby.wantGroupConfigs(group)
		}

		source.configureGroup("unstarted", "share.auto.offset.reset")
		source.configureGroup("billing", "consumer.session.timeout.ms")
		c.wantStored(standby)
		standby.wantGroupConfigs("unstarted")
		standby.wantGroupConfigs("billing")

		c.stop()
		source.configureGroup("jobs", "share.delivery.count.limit=4")
		w.wantPromotionFails(w.config(source, standby, selection), standby, `settings: group "jobs" has other values of share.delivery.count.limit`)

		c = w.startCopier(source, standby, selection)
		w.wantPromotionSucceeds(w.config(source, standby, selection))
		standby.wantGroupConfigs("jobs", readsEarliest, "share.delivery.count.limit=4")

		source.configureGroup("unstarted", readsEarliest)
		c.heldBack("its name is taken")
		standby.wantGroupConfigs("unstarted")
	})
}

func TestRejectedGroupConfigHoldsNothingBack(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source := w.startSite(1, brokertest.Settings("group.share.max.record.lock.duration.ms=120000"))
		standby := w.startSite(1)
		source.createTopic("pay", 1)
		source.startShareGroup("jobs", "pay")
		source.configureGroup("jobs", readsEarliest, "share.record.lock.duration.ms=120000")

		c := w.startCopier(source, standby)
		c.wantStored(standby, "group.share.max.record.lock.duration.ms (60000)")
		standby.wantGroupConfigs("jobs", readsEarliest)
		w.wantPromotionFails(w.config(source, standby), standby, "share.record.lock.duration.ms")
		if n := c.log.Count("destination rejects group configs"); n != 1 {
			t.Errorf("the rejection is logged %d times, want once", n)
		}

		source.configureGroup("jobs", "share.record.lock.duration.ms=60000")
		c.wantStored(standby)
	})
}

func TestQueueNeedsItsTopicsOnTheDestination(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createQueueOnPay()

		c := w.startCopier(source, standby, selecting("pay", ""))
		c.wantStored(standby, `dlq.jobs, the dead-letter topic of share group "jobs", has no mirror`, `retry.jobs, the retry topic`)
		w.wantPromotionFails(w.config(source, standby, selecting("pay", "")), standby, "dlq.jobs")

		w.startCaughtUp(source, standby, selecting("retry.jobs", "^$"))
		standby.createTopic("dlq.jobs", 1)
		c.wantStored(standby, "lacks "+settings.DeadLetterQueueSetting)

		standby.alterTopic("dlq.jobs", settings.DeadLetterQueueSetting+"=true")
		c.wantStored(standby)
	})
}

func TestDeadLetterTopicNeedsThePrefixOfTheDestination(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1, brokertest.Settings(queue.PrefixSetting+"=failed."))
		source.createTopic("pay", 1)
		source.createQueueOnPay()

		w.startCopier(source, standby).wantStored(standby, "does not start with the destination's "+queue.PrefixSetting)
	})
}

func TestOwnerOfDeadLettersNeedsRightsThatAreNotCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.createACLs(teamACLs...)
		source.loggedIn("team").createQueueOnPay()

		c := w.startCopier(source, standby, asCopierUser)
		c.wantStored(standby, "their owner User:team lacks READ on topic pay")
		standby.createACLs("allow team read topic *")
		c.wantStored(standby, "their owner User:team lacks WRITE on topic dlq.jobs")
		standby.createACLs("allow team write topic dlq.jobs")
		c.wantStored(standby)
	})
}

func TestRightsOfRelease040SufficeWithoutShareGroups(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.deleteACL("allow copier describeconfigs group *")
		source.deleteACL("allow copier describe,describeconfigs cluster")
		standby.deleteACL("allow copier alterconfigs group *")
		source.commit("billing", "pay", 0)
		source.configureGroup("billing", longSession)

		c := w.startCopier(source, standby, asCopierUser)
		c.wantStored(standby)

		source.startShareGroup("jobs", "pay")
		source.configureGroup("jobs", readsEarliest)
		const unread = `share group "jobs" cannot be read: allow DescribeConfigs`
		c.wantStored(standby, "allow DescribeConfigs on the source's cluster", unread)

		source.createACLs("allow copier describeconfigs cluster", mayHandOver)
		c.wantStored(standby, unread)
		w.wantPromotionFails(w.config(source, standby, asCopierUser), standby, unread)

		source.createACLs("allow copier describeconfigs group *")
		c.wantStored(standby, "allow AlterConfigs on that group on the destination")

		standby.createACLs("allow copier alterconfigs group jobs")
		c.wantStored(standby)
		standby.wantGroupConfigs("jobs", readsEarliest)
	})
}

// requestCounter counts the requests for the configs of one group, and for the list of such groups.
type requestCounter struct{ describes, lists atomic.Int64 }

func (n *requestCounter) dialer(w *world, group string) kgo.Opt {
	return w.dialer("copier", func(key kmsg.Key, frame []byte) error {
		switch {
		case key == kmsg.DescribeConfigs && bytes.Contains(frame, []byte(group)):
			n.describes.Add(1)
		case key == kmsg.ListConfigResources:
			n.lists.Add(1)
		}
		return nil
	})
}

func TestConsumerGroupWithoutConfigsIsNotDescribed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		standby.deleteACL("allow copier alterconfigs cluster")
		standby.createACLs("allow copier alter cluster")
		source.commit("unconfigured", "pay", 0)
		source.commit("billing", "pay", 0)
		source.configureGroup("billing", longSession)
		source.startShareGroup("jobs", "pay")
		standby.configureGroup("jobs", readsEarliest)

		var n requestCounter
		c := w.startCopier(source, standby, asCopierUser, func(cfg *mirror.Config) {
			cfg.Source = append(cfg.Source, n.dialer(w, "unconfigured"))
			cfg.Destination = append(cfg.Destination, n.dialer(w, "unconfigured"))
		})
		c.wantStored(standby)
		standby.wantGroupConfigs("billing", longSession)
		standby.wantGroupConfigs("jobs")

		source.configureGroup("billing", "consumer.session.timeout.ms")
		c.wantStored(standby)
		standby.wantGroupConfigs("billing")
		if got := n.describes.Load(); got != 0 {
			t.Errorf("the group without configs is described %d times, want never", got)
		}
	})
}

func TestDeniedConsumerGroupIsRetriedRarely(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.deleteACL("allow copier describeconfigs group *")
		source.deleteACL("allow copier describe,describeconfigs cluster")
		source.commit("billing", "pay", 0)
		source.configureGroup("billing", longSession)

		var n requestCounter
		began := time.Now()
		c := w.startCopier(source, standby, asCopierUser, func(cfg *mirror.Config) {
			cfg.Source = append(cfg.Source, n.dialer(w, "billing"))
			cfg.Interval = 3 * interval // each checkpoint of the long pause costs CPU time
		})
		c.wantStored(standby)
		c.wantStored(standby)
		if describes, lists := n.describes.Load(), n.lists.Load(); describes != 1 || lists != 1 {
			t.Errorf("denied requests: %d for the group and %d for the list, want one each", describes, lists)
		}

		source.createACLs("allow copier describeconfigs group *")
		w.pause(10*time.Minute - time.Since(began))
		c.wantStored(standby)
		standby.wantGroupConfigs("billing", longSession)
	})
}

func TestConfigsFollowAQueueWhoseOffsetsWereDeleted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.startShareGroup("jobs", "pay")
		source.configureGroup("jobs", "share.auto.offset.reset=latest")
		source.configureGroup("local", readsEarliest)
		standby.createTopic("own", 1)
		standby.startShareGroup("local", "own")
		c := w.startCopier(source, standby)
		c.wantStored(standby)

		w.must(source.DeleteStartOffsets(t.Context(), "jobs", []string{"pay"})["pay"].Err)
		source.configureGroup("jobs", readsEarliest)
		c.wantStored(standby)
		standby.wantGroupConfigs("jobs", readsEarliest)
		standby.wantGroupConfigs("local")
	})
}

func TestShareGroupOfUnselectedTopicsIsLeftOut(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source := w.startSite(1, brokertest.Settings("group.share.max.record.lock.duration.ms=120000"))
		standby := w.startSite(1)
		source.createTopic("pay", 1)
		source.createTopic("other", 1)
		source.startShareGroup("jobs", "other")
		source.configureGroup("jobs", readsEarliest, "share.record.lock.duration.ms=120000")

		w.startCopier(source, standby, selecting("pay", "")).wantStored(standby)
		standby.wantGroupConfigs("jobs")
	})
}

// The site is lost after the copier has mirrored a new partition, and before it has copied the share
// group's start offset there.
func TestPromotedShareGroupReadsAPartitionWithoutAStartOffset(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.startShareGroup("jobs", "pay")
		source.produce("pay", 0, "a")
		c := w.startCaughtUp(source, standby)
		c.stop()

		_, err := source.Admin.CreatePartitions(t.Context(), 1, "pay")
		w.must(err)
		source.connect()
		source.produce("pay", 1, "b")
		c = w.startCaughtUp(source, standby, selecting("", "^$"))
		c.stop()

		w.force(standby)
		if got := standby.acknowledgeAll(kgo.AckAccept); fmt.Sprint(got) != "[a b]" {
			t.Errorf("the worker got %q, want the records a and b", got)
		}
	})
}
