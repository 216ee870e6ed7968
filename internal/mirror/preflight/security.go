package preflight

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/access"
)

// checkUsersAndACLs is one step, because only the ACLs name the users that have no SCRAM password.
func (e *examination) checkUsersAndACLs(ctx context.Context) {
	acls, enabled, aclErr := access.ListACLs(ctx, e.source)

	// The users need the same right, and without it a request to Kafka ends only by its timeout.
	var users []adminclient.User
	err := aclErr
	if !denied(aclErr) {
		usersCtx, cancel := context.WithTimeout(ctx, e.source.Timeouts.Request)
		defer cancel()
		users, err = adminclient.ListUsers(usersCtx, e.source.Kafka)
	}
	if !e.failed(err, "", "Describe on the cluster", Unchecked) {
		e.judgeUsers(users, acls)
	}

	e.check = "acls"
	switch {
	case e.failed(aclErr, "", "Describe on the cluster", Unchecked):
	case !enabled:
		e.add(Note, "", "the source has no authorizer, so there are no ACLs to copy")
	default:
		e.judgeACLs(acls)
		e.checkOpenSource(ctx, acls)
	}
}

func (e *examination) judgeUsers(users []adminclient.User, acls []adminapi.ACL) {
	others := make(map[string]bool)
	for _, a := range acls {
		if name, ok := strings.CutPrefix(a.Principal, "User:"); ok && name != "*" && name != "ANONYMOUS" {
			others[name] = true
		}
	}

	for _, u := range users {
		delete(others, u.Name)
		e.add(Action, u.Name, "passwords cannot be copied: create the user with `oncemq user create`, if OnceMQ needs it")
	}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		e.add(Action, name, "has ACLs but no SCRAM password: create the user with `oncemq user create`, unless it logs in with a certificate or a token")
	}
	e.add(Note, "", "found %s with a SCRAM password; the source does not list its super users, or users of PLAIN or Kerberos without ACLs",
		humanize.Count(int64(len(users)), "user"))
}

func (e *examination) judgeACLs(acls []adminapi.ACL) {
	for _, a := range acls {
		switch err := access.CheckACL(a); {
		case err != nil:
			e.add(Error, a.Principal, "OnceMQ cannot take the ACL %q: %v", a, err)
		case strings.HasPrefix(a.Principal, "Group:"):
			e.add(Action, a.Principal, "its ACLs apply only to tokens that name the group: set oauth-groups-claim")
		case !strings.HasPrefix(a.Principal, "User:"):
			e.add(Error, a.Principal, "its ACLs would have no effect, because the principals of OnceMQ have the type User or Group")
		case a.Permission == kmsg.ACLPermissionTypeDeny && (a.Operation == kmsg.ACLOperationDescribe || a.Operation == kmsg.ACLOperationAll):
			e.add(Note, a.Principal, "the source hides %v from this principal, so a check or a copier that runs as it misses that", a.ACLResource)
		}
	}
	e.findings = slices.Compact(e.findings) // the ACLs are sorted by principal

	e.add(Note, "", "examined %s, which `oncemq mirror run --acls` copies", humanize.Count(int64(len(acls)), "ACL"))
}

func (e *examination) checkQuotas(ctx context.Context) {
	listed, err := e.source.ListQuotas(ctx, e.source.Kafka, kmsg.DescribeClientQuotasRequest{})
	if e.failed(err, "", "DescribeConfigs on the cluster", Unchecked) {
		return
	}
	for _, err := range access.CheckQuotas(listed) {
		e.add(Error, "", "OnceMQ cannot take the quota %v", err)
	}
}
