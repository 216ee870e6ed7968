package admin

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

var errUnknownShareDefaults = errors.New("the group's coordinator, which knows its defaults, is not available")

// findShareDefaults sets the defaults of the groups that the queries are about. It rejects a query
// whose result would be a guess.
func (h *Handler) findShareDefaults(ctx context.Context, view *metadata.View, all []configQuery) {
	var asking []*configQuery
	var groups []string
	for i := range all {
		q := &all[i]
		q.target.defaults = view.NewShareDefaults()
		if q.err == nil && q.target.group != "" && q.dependsOnShareDefaults() {
			asking = append(asking, q)
			groups = append(groups, q.target.group)
		}
	}
	if len(groups) == 0 {
		return
	}

	found := h.Node.ShareDefaults(ctx, groups)
	for _, q := range asking {
		defaults, known := found[q.target.group]
		q.target.defaults = defaults
		if !known {
			q.code, q.err = errcode.RequestTimedOut, errUnknownShareDefaults
		}
	}
}

// dependsOnShareDefaults is true even if the group overrides those settings, since their synonyms have
// the defaults.
func (q *configQuery) dependsOnShareDefaults() bool {
	for _, s := range settings.Groups() {
		if selects(q.names, s.Name) && s.DependsOnShareDefaults() {
			return true
		}
	}
	return false
}
