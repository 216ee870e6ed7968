package consume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const (
	// attemptCounts says what becomes of a record that is not accepted.
	attemptCounts = "this uses a delivery attempt, and a record is delivered again only if it has attempts left"

	// deliveryLimitMin is the lowest limit that a broker allows.
	deliveryLimitMin = 2
)

// warnAboutLastAttempts names those of the unaccepted records that the group will not deliver again.
func (w *worker) warnAboutLastAttempts(ctx context.Context, left []delivery) {
	left = slices.DeleteFunc(left, func(d delivery) bool { return d.count < deliveryLimitMin })
	if len(left) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()
	configs, _ := w.source.cluster.GroupConfigs(ctx, w.o.shareGroup) // a worker need not have the right
	limit, err := strconv.Atoi(adminclient.GroupConfigValue(configs, settings.ShareDeliveriesSetting))
	if err != nil {
		d := slices.MaxFunc(left, func(a, b delivery) int { return cmp.Compare(a.count, b.count) })
		w.reporter.Printf("warning: delivery %d may have been the last attempt of %s, which is then dropped unless the group has "+
			"a dead-letter topic; the group's %s could not be read", d.count, placeOf(d.Record), settings.ShareDeliveriesSetting)
		return
	}

	fate := "drops it, because it has no dead-letter topic (`oncemq group create` gives it one)"
	if topic := adminclient.GroupConfigValue(configs, settings.DeadLetterTopicSetting); topic != "" {
		fate = "writes its dead letter to " + topic
	}
	ordered := adminclient.GroupConfigValue(configs, settings.ShareOrderSetting) == settings.OrderByKey

	for _, d := range left {
		if limit == settings.UnlimitedDeliveries || int(d.count) < limit {
			continue
		}

		result := fate
		if ordered && d.Key != nil {
			result = "holds its key until it is retried or skipped"
		}
		read := fmt.Sprintf("oncemq consume %s -p %d -o %d -c 1", d.Topic, d.Partition, d.Offset)
		w.reporter.Printf("warning: delivery %d was the last attempt of %s, so share group %s %s; `%s` still prints the record",
			d.count, placeOf(d.Record), w.o.shareGroup, result, read)
	}
}
