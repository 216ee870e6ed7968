package api

import (
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/regexpsize"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/checklist/collect"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// patternBytesMax limits the text of a list of regular expressions.
const patternBytesMax = 4 << 10

// checkResult is the result of a check with at most a page of its findings.
type checkResult struct {
	checklist.Result
	Total int `json:"total"`
}

func checklistRoutes() []route {
	return []route{{http.MethodGet, "/v1/cluster/check", []string{"payment_topics", "topics", "exclude_topics", "skip", "limit"}, checkCluster}}
}

// checkCluster runs `oncemq cluster check` as the caller.
func checkCluster(c *call) (any, error) {
	if err := c.authorize(kmsg.DescribeCluster, acl.Describe, acl.Cluster); err != nil {
		return nil, err
	}
	p, err := c.page()
	if err != nil {
		return nil, err
	}
	skip := strings.FieldsFunc(c.query.Get("skip"), func(r rune) bool { return r == ',' })
	if err := checklist.CheckNames(skip); err != nil {
		return nil, badRequest("invalid value for skip: %v", err)
	}

	// The turn limits the memory of the patterns, the snapshot and the batches that it reads.
	if err := c.await(c.api.checks, 1); err != nil {
		return nil, err
	}
	selection, err := c.checkedTopics()
	if err != nil {
		return nil, err
	}
	if err := c.awaitClient(); err != nil {
		return nil, err
	}

	snapshot := collect.Snapshot(c.ctx, c.admin(), c.api.cfg.Now, selection, skip)
	var results []checkResult
	for _, r := range checklist.Judge(snapshot, checklist.Options{Skip: skip}) {
		total := len(r.Findings)
		r.Findings = paged(p, r.Findings)
		results = append(results, checkResult{Result: r, Total: total})
	}
	return struct {
		Checks []checkResult `json:"checks"`
	}{results}, nil
}

func (c *call) checkedTopics() (collect.Selection, error) {
	topics, excluded, payments := c.query.Get("topics"), c.query.Get("exclude_topics"), c.query.Get("payment_topics")
	for _, list := range []string{topics, excluded, payments} {
		if len(list) > patternBytesMax || mirror.PatternSize(list) > regexpsize.Max {
			return collect.Selection{}, badRequest("a list of topics must have at most %d bytes, and %d elements once its repetitions are written out",
				patternBytesMax, regexpsize.Max)
		}
	}

	selection, err := collect.NewSelection(topics, excluded, payments)
	if err != nil {
		return selection, badRequest("%v", err)
	}
	return selection, nil
}
