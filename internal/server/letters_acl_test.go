package server_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

const (
	letterTopic = "errors.deadletterqueue.topic.name"
	letterCopy  = "errors.deadletterqueue.copy.record.enable"
)

// groupChange is a way to change the configs of the group g.
type groupChange struct{ replace, validateOnly bool }

// send sets configs, each NAME=VALUE, and returns the error code and message. An incremental change
// deletes a config that has only a name.
func (how groupChange) send(g *guarded, assignments ...string) string {
	incremental := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"}
	whole := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"}
	for _, a := range assignments {
		name, value, set := strings.Cut(a, "=")
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value}
		if !set {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		incremental.Configs = append(incremental.Configs, config)
		whole.Configs = append(whole.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}

	format := func(code int16, message *string) string {
		if code == 0 {
			return "ok"
		}
		return fmt.Sprint(code, " ", *message)
	}
	if how.replace {
		req := &kmsg.AlterConfigsRequest{ValidateOnly: how.validateOnly, Resources: []kmsg.AlterConfigsRequestResource{whole}}
		row := kafkatest.Ask[*kmsg.AlterConfigsResponse](g.c, req).Resources[0]
		return format(row.ErrorCode, row.ErrorMessage)
	}
	req := &kmsg.IncrementalAlterConfigsRequest{ValidateOnly: how.validateOnly, Resources: []kmsg.IncrementalAlterConfigsRequestResource{incremental}}
	row := kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](g.c, req).Resources[0]
	return format(row.ErrorCode, row.ErrorMessage)
}

func (how groupChange) want(g *guarded, want string, assignments ...string) {
	g.t.Helper()
	if got := how.send(g, assignments...); got != want {
		g.t.Errorf("%+v %q: response %q, want %q", how, assignments, got, want)
	}
}

// storeGroup replaces the stored configs of the group g.
func (g *guarded) storeGroup(stored metadata.Settings) {
	g.change(&metadata.AlterGroup{Group: "g", Change: metadata.Change{Replace: true, Set: stored}})
}

func TestDirectingDeadLettersNeedsWriteOnTheirTopic(t *testing.T) {
	const denied = "29 not authorized: %s needs WRITE on topic %s"

	for _, how := range []groupChange{{}, {validateOnly: true}, {replace: true}, {replace: true, validateOnly: true}} {
		runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
			action := map[bool]string{false: "IncrementalAlterConfigs", true: "AlterConfigs"}[how.replace]
			g.grant(acl.AlterConfigs, acl.Group("g"))

			// The topics do not exist.
			g.storeGroup(metadata.Settings{letterTopic: "dlq.old"})
			how.want(g, fmt.Sprintf(denied, letterTopic, "dlq.new"), letterTopic+"=dlq.new")
			how.want(g, fmt.Sprintf(denied, letterCopy, "dlq.old"), letterCopy+"= TRUE")
			g.wantEvents("denial "+action+" WRITE Topic:dlq.new denied", "denial "+action+" WRITE Topic:dlq.old denied")
			if stored := g.Node.Topics().GroupSettings("g"); len(stored) != 1 || stored[letterTopic] != "dlq.old" {
				t.Errorf("%+v: stored after the denials: %v", how, stored)
			}

			// These give the caller nothing.
			g.storeGroup(metadata.Settings{letterTopic: "dlq.old", letterCopy: "true"})
			how.want(g, "ok", "share.delivery.count.limit=3")
			how.want(g, "ok", letterTopic+"=dlq.old", letterCopy+"=true")
			how.want(g, "ok", letterCopy+"=false")
			how.want(g, "ok", letterTopic+"=")

			g.grant(acl.Write, acl.Topic("dlq.new"))
			how.want(g, "ok", letterTopic+"=dlq.new", letterCopy+"=true")
		})
	}
}

// wantLetters compares the result of authorizing the group's dead letters for the topic t.
func (g *guarded) wantLetters(want string) {
	g.t.Helper()
	err := g.Server.AuthorizeDeadLetters(g.t.Context(), g.Node.Topics().GroupSettings("g"), "t")
	if !strings.Contains(fmt.Sprint(err), want) {
		g.t.Errorf("dead letters: error = %v, want %q", err, want)
	}
}

// ownedBy returns stored configs whose dead-letter topic has an owner.
func ownedBy(who acl.Client, topic string) metadata.Settings {
	return metadata.Settings{letterTopic: topic, request.OwnerNoteName(letterTopic): acl.OwnerNote(topic, who)}
}

const (
	lettersAllowed = "<nil>"
	lacksRead      = "User:ANONYMOUS, who has set the group's " + letterTopic + ", lacks READ on topic t"
)

func TestDeadLettersNeedTheRightsOfEachOwner(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		var set groupChange
		g.grant(acl.AlterConfigs, acl.Group("g"))

		// Copies can be turned on before there is a topic to check.
		set.want(g, "ok", letterCopy+"=true")
		g.change(&metadata.AlterGroup{Group: "g", Change: metadata.Change{Set: metadata.Settings{letterTopic: "dlq.a"}}})
		g.wantLetters(letterCopy + ", lacks READ on topic t")
		g.grant(acl.Read, acl.Topic("t"))
		g.wantLetters(letterCopy + ", lacks WRITE on topic dlq.a")
		g.wantEvents("change IncrementalAlterConfigs Group:g "+letterCopy+" ok",
			"denial DeadLetter READ Topic:t denied", "denial DeadLetter WRITE Topic:dlq.a denied")

		g.onRefresh(func() error { return errNoMajority })
		g.wantLetters(request.ErrUnconfirmed.Error())
		g.onRefresh(nil)

		set.want(g, "ok", letterCopy+"=false")
		g.wantLetters(lettersAllowed)

		g.grant(acl.Write, acl.Topic("dlq.b"))
		set.want(g, "ok", letterTopic+"=dlq.b")
		g.wantLetters(lettersAllowed)
		g.revoke(acl.Read, acl.Topic("t"))
		g.wantLetters(lacksRead + ": first check that the readers of topic dlq.b may see the records of topic t")

		// An ordinary client can neither set nor remove the note, which ends with its config.
		note := request.OwnerNoteName(letterTopic)
		set.want(g, "ok", note)
		if got := set.send(g, note+"=x"); !strings.HasPrefix(got, "40 ") {
			t.Errorf("setting the note: response %q, want INVALID_CONFIG", got)
		}
		groupChange{replace: true}.want(g, "ok", "share.delivery.count.limit=5")
		g.wantLetters(lacksRead)

		set.want(g, "ok", letterTopic, letterCopy, "share.delivery.count.limit")
		if stored := g.Node.Topics().GroupSettings("g"); stored != nil {
			t.Errorf("stored after deleting all configs: %v", stored)
		}
	})
}

func TestOwnerIsAuthorizedAsItsClientWas(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		const name = security.Principal(`User:CN=Zoë \"Z\",O=Shop`)
		rule := acl.ACL{Resource: acl.Topic("*"), Pattern: acl.Literal, Principal: name, Host: "10.0.0.1", Operation: acl.All, Permission: acl.Allow}
		g.change(&metadata.CreateACLs{ACLs: []acl.ACL{rule}})

		for who, want := range map[acl.Client]string{
			{Principal: name, Address: netip.MustParseAddr("10.0.0.1")}:  lettersAllowed,
			{Principal: name, Address: netip.MustParseAddr("fe80::1%a")}: "lacks READ",
			{Principal: name}:        "lacks READ",
			{Principal: "User:root"}: lettersAllowed,
		} {
			g.storeGroup(ownedBy(who, "dlq.a"))
			g.wantLetters(want)
		}

		// Below cluster version 5, a config was changed without its note.
		stale := ownedBy(acl.Client{Principal: name}, "dlq.ab")
		stale[letterTopic] = "dlq.a"
		g.storeGroup(stale)
		g.wantLetters(lettersAllowed)

		// The note counts again when that release returns to its value.
		g.change(&metadata.AlterGroup{Group: "g", Change: metadata.Change{Set: metadata.Settings{letterTopic: "dlq.ab"}}})
		g.wantLetters("lacks READ")
	})
}

// Until ACLs are enforced, any client can give itself any right.
func TestConfigsFromBeforeEnforcementKeepWorking(t *testing.T) {
	for _, mode := range []acl.Mode{acl.Off, acl.Audit} {
		runGuarded(t, mode, func(t *testing.T, g *guarded) {
			groupChange{}.want(g, "ok", letterTopic+"=dlq.a", letterCopy+"=true")
			g.change(&metadata.SetACLMode{Mode: acl.Enforce})
			g.wantLetters(lettersAllowed)
		})
	}
}

func TestRepeatedValueChangesItsOwnerOnlyToRepairIt(t *testing.T) {
	other := acl.Client{Principal: "User:other"}
	otherWrites := allowing(acl.Write, acl.Topic("dlq.a"))
	otherWrites[0].Principal = other.Principal
	clientWrites := allowing(acl.Write, acl.Topic("dlq.a"))
	clientWrites[0].Principal = security.Anonymous

	for name, c := range map[string]struct {
		mode   acl.Mode
		how    groupChange
		stored metadata.Settings
		acls   []acl.ACL
		want   string
	}{
		"no owner":               {acl.Enforce, groupChange{}, metadata.Settings{letterTopic: "dlq.a"}, clientWrites, lettersAllowed},
		"both may write":         {acl.Enforce, groupChange{}, ownedBy(other, "dlq.a"), append(otherWrites, clientWrites...), "User:other"},
		"neither may write":      {acl.Enforce, groupChange{}, ownedBy(other, "dlq.a"), nil, "User:other"},
		"only the client writes": {acl.Enforce, groupChange{}, ownedBy(other, "dlq.a"), clientWrites, lacksRead},
		"client needs no ACLs":   {acl.Off, groupChange{}, ownedBy(other, "dlq.a"), nil, lettersAllowed},
		"AlterConfigs":           {acl.Off, groupChange{replace: true}, ownedBy(other, "dlq.a"), nil, "User:other"},
	} {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, c.mode, func(t *testing.T, g *guarded) {
				g.change(&metadata.CreateACLs{ACLs: append(allowing(acl.AlterConfigs, acl.Group("g")), c.acls...)})
				g.storeGroup(c.stored)

				c.how.want(g, "ok", letterTopic+"=dlq.a")
				g.change(&metadata.SetACLMode{Mode: acl.Enforce})
				g.wantLetters(c.want)
			})
		})
	}
}

// Alice has turned on copies, and may write only dlq.a and dlq.c.
func TestNewTopicIsRejectedIfTheOwnerOfCopiesMayNotWriteIt(t *testing.T) {
	const rejected = "40 dead letters would wait, because the user that has turned on copies lacks WRITE on topic dlq.b: set " +
		letterCopy + " in the same `oncemq group alter`, to true only if that topic's readers may see the group's records"
	alice := acl.Client{Principal: "User:alice"}

	for name, c := range map[string]struct {
		how         groupChange
		assignments []string
		want        string
	}{
		"topic alone":      {groupChange{}, []string{letterTopic + "=dlq.b"}, rejected},
		"validation":       {groupChange{validateOnly: true}, []string{letterTopic + "=dlq.b"}, rejected},
		"AlterConfigs":     {groupChange{replace: true}, []string{letterTopic + "=dlq.b", letterCopy + "=true"}, rejected},
		"copies set again": {groupChange{}, []string{letterTopic + "=dlq.b", letterCopy + "=true"}, "ok"},
		"copies off":       {groupChange{}, []string{letterTopic + "=dlq.b", letterCopy + "=false"}, "ok"},
		"alice may write":  {groupChange{}, []string{letterTopic + "=dlq.c"}, "ok"},
	} {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
				hers := slices.Concat(allowing(acl.Read, acl.Topic("t")), allowing(acl.Write, acl.Topic("dlq.a")), allowing(acl.Write, acl.Topic("dlq.c")))
				for i := range hers {
					hers[i].Principal = alice.Principal
				}
				clients := allowing(acl.All, acl.Topic("*"))
				clients[0].Principal = security.Anonymous
				g.change(&metadata.CreateACLs{ACLs: append(hers, clients...)})
				g.grant(acl.AlterConfigs, acl.Group("g"))
				g.storeGroup(metadata.Settings{
					letterTopic: "dlq.a", letterCopy: "true", request.OwnerNoteName(letterCopy): acl.OwnerNote("true", alice),
				})

				c.how.want(g, c.want, c.assignments...)
				g.wantLetters(lettersAllowed)
			})
		})
	}
}

// The client repeats a value that it could not set, and an admin changes the config meanwhile.
func TestRepeatedValueDoesNotUndoAConcurrentChange(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.grant(acl.AlterConfigs, acl.Group("g"))
		g.storeGroup(ownedBy(acl.Client{Principal: security.Anonymous}, "dlq.a"))

		meanwhile := metadata.Settings{letterTopic: "dlq.b"}
		g.Node.BeforeChange = func() {
			g.Node.BeforeChange = nil
			g.storeGroup(meanwhile)
		}
		got := groupChange{}.send(g, letterTopic+"=dlq.a")

		if stored := g.Node.Topics().GroupSettings("g"); !strings.Contains(got, "changed meanwhile") || !maps.Equal(stored, meanwhile) {
			t.Errorf("response %q and stored %v, want a rejection and %v", got, stored, meanwhile)
		}
	})
}
