package admin

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// authorizeLetters rejects a change that directs a group's dead letters to a topic which the client
// may not write, and adds the owners of those configs to any other. Package request explains owners.
//
// incremental says that the client has chosen to name each config. AlterConfigs repeats them all, so
// an admin's unrelated change must not take over what another user has set.
func (e *configEdit) authorizeLetters(h *Handler, guard *request.Guard, incremental bool) {
	if e.target.group == "" || e.code != errcode.None {
		return
	}
	after, err := e.change.Apply(e.before)
	if err != nil { // finish rejects the change
		return
	}
	topic := after[settings.DeadLetterTopicSetting]

	for _, name := range request.LetterSettings {
		value, set := e.change.Set[name]
		setting, _ := settings.Group(name) // both exist

		switch {
		case !set && !slices.Contains(e.change.Unset, name):
		case !set || value == setting.Default:
			e.change.Unset = append(e.change.Unset, request.OwnerNoteName(name))
		case value != e.before[name]:
			e.requireWrite(guard, name, topic)
			e.setOwner(guard, name)
		case incremental && e.takesOver(h, guard, name, topic):
			e.setOwner(guard, name)
		default:
			// The value stays its owner's. Without the condition, it could undo a concurrent change,
			// and would then have no owner.
			if e.change.If == nil {
				e.change.If = metadata.Settings{}
			}
			e.change.If[name] = value
		}
	}

	if topic != "" && topic != e.before[settings.DeadLetterTopicSetting] {
		e.requireCopyOwnerWrites(h, guard, topic)
	}
}

// requireCopyOwnerWrites rejects a new dead-letter topic that the owner of the copies may not write,
// because all dead letters would wait. The client does not take over the copies unasked: their owner
// may have turned them on to get records that it may not read.
func (e *configEdit) requireCopyOwnerWrites(h *Handler, guard *request.Guard, topic string) {
	after, err := e.change.Apply(e.view.GroupSettings(e.target.group))
	if err != nil || e.code != errcode.None {
		return
	}

	owner, owned := h.OwnerGuard(guard.Ctx, after, settings.DeadLetterCopySetting)
	if owned && !owner.Allows(acl.Write, acl.Topic(topic)) {
		e.reject(errcode.InvalidConfig, fmt.Errorf("dead letters would wait, because the user that has turned on copies lacks WRITE on topic %s: "+
			"set %s in the same `oncemq group alter`, to true only if that topic's readers may see the group's records",
			topic, settings.DeadLetterCopySetting))
	}
}

// requireWrite rejects the change of a config unless the client may write the topic, if there is one.
// What concerns user groups is a violation of policy, because clients explain a denial as a missing ACL.
func (e *configEdit) requireWrite(guard *request.Guard, name, topic string) {
	switch owner := guard.AsOwner(); {
	case e.code != errcode.None:
	case !guard.MayOwn():
		e.reject(errcode.PolicyViolation, fmt.Errorf("%s needs a user whose groups are denied no topic, "+
			"because dead letters are written without the ACLs of its groups", name))
	case topic == "" || owner.Authorize(acl.Write, acl.Topic(topic)):
	case owner.Unconfirmed:
		e.reject(errcode.RequestTimedOut, errors.New(msgUnconfirmed))
	case guard.Allows(acl.Write, acl.Topic(topic)):
		e.reject(errcode.PolicyViolation, fmt.Errorf("%s needs WRITE on topic %s "+
			"for the user itself, because dead letters are written without the rights of its groups", name, topic))
	default:
		e.reject(errcode.TopicAuthorizationFailed, fmt.Errorf("not authorized: %s needs WRITE on topic %s", name, topic))
	}
}

// takesOver reports whether a client that repeats a config's value replaces its owner. It does only
// if that cannot stop dead letters which are being written: the client needs no ACLs, or it may write
// the topic and the owner may not.
func (e *configEdit) takesOver(h *Handler, guard *request.Guard, name, topic string) bool {
	if guard.Unrestricted() {
		return true
	}

	owner, owned := h.OwnerGuard(guard.Ctx, e.view.GroupSettings(e.target.group), name)
	return owned && !owner.Allows(acl.Write, acl.Topic(topic)) &&
		guard.MayOwn() && guard.AsOwner().Allows(acl.Write, acl.Topic(topic))
}

// setOwner makes the client the owner of a config that the change sets, unless it needs no ACLs.
func (e *configEdit) setOwner(guard *request.Guard, name string) {
	if note := request.OwnerNoteName(name); guard.Unrestricted() {
		e.change.Unset = append(e.change.Unset, note)
	} else {
		e.change.Set[note] = acl.OwnerNote(e.change.Set[name], guard.Client())
	}
}

// copyOwner adds the copier's operation on an owner's note to the change, and reports whether the
// operation is for such a note.
func (e *configEdit) copyOwner(config *kmsg.IncrementalAlterConfigsRequestResourceConfig) bool {
	isNote := func(setting string) bool { return config.Name == request.OwnerNoteName(setting) }
	if e.named[config.Name] || !slices.ContainsFunc(request.LetterSettings[:], isNote) { // apply rejects a duplicate
		return false
	}
	e.named[config.Name] = true

	switch {
	case config.Op == kmsg.IncrementalAlterConfigOpDelete:
		e.change.Unset = append(e.change.Unset, config.Name)
	case config.Op != kmsg.IncrementalAlterConfigOpSet || config.Value == nil:
		e.reject(errcode.InvalidRequest, fmt.Errorf("%s can only be set to a value, or deleted", config.Name))
	case e.change.Set == nil:
		e.change.Set = metadata.Settings{config.Name: *config.Value}
	default:
		e.change.Set[config.Name] = *config.Value
	}
	return true
}

// ownerRows describes the notes of a group's owners whose names are among the sorted names.
func ownerRows(stored metadata.Settings, names []string) (rows []configRow) {
	for _, setting := range request.LetterSettings {
		row := kmsg.NewDescribeConfigsResponseResourceConfig()
		row.Name = request.OwnerNoteName(setting)
		row.Value = new(stored[row.Name])
		row.Source = kmsg.ConfigSourceGroupConfig
		row.ConfigType = kmsg.ConfigTypeString
		row.ReadOnly = true

		if _, owned := request.Owner(stored, setting); owned && len(names) > 0 && selects(names, row.Name) {
			rows = append(rows, row)
		}
	}
	return rows
}
