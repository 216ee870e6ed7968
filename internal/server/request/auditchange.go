package request

import (
	"cmp"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// failuresPerRequestMax limits the audit events of a request's failed changes. A row can fail before
// it is authorized, so any client could fill the audit log with them.
const failuresPerRequestMax = 100

// changeAudit derives the audit events of a request with Rule.Changes from its response, so that an
// API gets them without code of its own.
type changeAudit struct {
	// wanted is set from when the handler starts until it records an event itself.
	wanted    bool
	responded bool
	failures  int
	subject   acl.Resource // the group of Rule.Group
}

// beginAudit is called with the decoded request, before its handler runs.
func (c *Call) beginAudit(req kmsg.Request) {
	if c.Rule.Changes && c.Env.Config.Audit != nil {
		dryRun := reflect.ValueOf(req).Elem().FieldByName("ValidateOnly")
		c.change.wanted = !dryRun.IsValid() || !dryRun.Bool()
	}
}

// AuditChange records the result of one change. The response of the call then adds no events.
// resource is TYPE:NAME, and detail may be empty. A denial is skipped, since it has its own event.
func (c *Call) AuditChange(resource, detail string, code errcode.Code) {
	c.change.wanted = false
	c.auditChange(resource, detail, code)
}

func (c *Call) auditChange(resource, detail string, code errcode.Code) {
	result := code.Name()
	switch code {
	case errcode.TopicAuthorizationFailed, errcode.GroupAuthorizationFailed, errcode.ClusterAuthorizationFailed:
		return
	case errcode.None:
		result = audit.OK
	default:
		c.change.failures++
		if c.change.failures > failuresPerRequestMax+1 {
			return
		} else if c.change.failures > failuresPerRequestMax {
			detail = "further failures of this request are omitted"
		}
	}
	c.Env.Audit(c.Session, audit.Event{Kind: audit.Change, Action: c.Prefix.Key.String(), Resource: resource, Detail: detail, Result: result})
}

// auditResponse records one event for each row of a response, with the row's first error. A request
// that was authorized as a whole gets one event if it has no rows or is for one group.
func (c *Call) auditResponse(response kmsg.Response) {
	if !c.change.wanted {
		return
	}
	c.change.responded = true
	codes, v := c.Env.Metrics.apis[c.Prefix.Key].codes, reflect.ValueOf(response).Elem()
	rows := 0
	for i := 0; c.Rule.Group == 0 && i < len(codes.lists); i++ {
		l := codes.lists[i]
		for _, row := range v.Field(l.field).Seq2() {
			if l.within.hasResult(row) {
				c.auditChange(resourceOf(row), "", l.within.first(row))
				rows++
			}
		}
	}
	if rows == 0 && c.Rule.Cluster|c.Rule.Group != 0 {
		c.auditChange(cmp.Or(c.change.subject, acl.Cluster).String(), "", codes.first(v))
	}
}

// endAudit records a change whose handler has run but could not respond.
func (c *Call) endAudit() {
	if c.change.wanted && !c.change.responded {
		c.Env.Audit(c.Session, audit.Event{Kind: audit.Change, Action: c.Prefix.Key.String(), Result: "unknown: no response was sent"})
	}
}

// hasResult reports whether a row has an error code field. A topic without partitions has none.
func (c *codeFields) hasResult(row reflect.Value) bool {
	has := c.own >= 0
	for _, l := range c.lists {
		has = has || row.Field(l.field).Len() > 0
	}
	return has
}

// first returns the first error code in v, if any.
func (c *codeFields) first(v reflect.Value) (first errcode.Code) {
	c.each(v, func(code int16) { first = cmp.Or(first, errcode.Code(code)) })
	return first
}

// resourceOf returns TYPE:NAME for a row of a response, or the cluster if the row names nothing.
func resourceOf(row reflect.Value) string {
	for _, kind := range []string{"Topic", "Group", "User", "Feature"} {
		if name := reflect.Indirect(row.FieldByName(kind)); name.Kind() == reflect.String {
			return kind + ":" + name.String()
		}
	}
	return acl.Cluster.String()
}
