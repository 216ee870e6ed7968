package raftlog_test

import (
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

func init() {
	raftlog.InspectForTest = func(cfg raftlog.Config) raftlog.Inspected {
		i := offlinelog.Inspect(cfg)
		return raftlog.Inspected{Err: i.Err, Salvageable: i.Salvageable, PendingIntent: i.PendingIntent, Prefix: i.Prefix}
	}
}
