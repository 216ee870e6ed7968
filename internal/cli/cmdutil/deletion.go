package cmdutil

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
)

// Deletion is the result of deleting a topic, a consumer group, a committed offset or a user.
type Deletion struct {
	User      string `json:"user,omitempty"`
	Group     string `json:"group,omitempty"`
	Topic     string `json:"topic,omitempty"`
	Partition *int32 `json:"partition,omitempty"` // the partition of a deleted offset
	Deleted   bool   `json:"deleted"`             // true if this command deleted it
	Error     string `json:"error,omitempty"`     // why the deletion failed
	Err       error  `json:"-"`                   // PrintDeleted sets Error from it
}

// String names the object of the deletion.
func (d Deletion) String() string {
	switch {
	case d.Partition != nil:
		return fmt.Sprintf("offset of group %s in %s/%d", escape.Name(d.Group), d.Topic, *d.Partition)
	case d.User != "":
		return "user " + escape.Name(d.User)
	case d.Group != "":
		return "group " + escape.Name(d.Group)
	default:
		return "topic " + d.Topic
	}
}

// PrintDeleted prints the results and returns the failures as one error.
func PrintDeleted(env Env, list []Deletion, asJSON bool) error {
	var failed adminclient.Failures
	for _, d := range list {
		if d.Err != nil {
			d.Error = adminclient.Simplify(d.Err).Error()
			failed.AddChange(d.Err, d, "deleted")
		}
		var err error
		switch {
		case asJSON:
			err = PrintJSON(env.Out, d)
		case d.Deleted:
			err = escape.Linef(env.Out, "deleted %v", d)
		case d.Err == nil:
			err = escape.Linef(env.Out, "%v does not exist", d)
		}
		if err != nil {
			return err
		}
	}
	return failed.Err()
}
