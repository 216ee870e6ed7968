package main

import (
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// deliver implements the deliver command with cl, which has the library's defaults.
func deliver(ctx context.Context, cl *kgo.Client, args []string) (acknowledged []string, err error) {
	var records []*kgo.Record
	for _, id := range dialogue.IDs(args[1]) {
		headers := []kgo.RecordHeader{{Key: dialogue.KeyHeader, Value: id}}
		records = append(records, &kgo.Record{Topic: args[0], Key: id, Value: id, Headers: headers})
	}

	for _, result := range cl.ProduceSync(ctx, records...) {
		if result.Err != nil {
			fmt.Fprintln(os.Stderr, "franz:", result.Err)
			continue
		}
		acknowledged = append(acknowledged, string(result.Record.Value))
	}
	return acknowledged, nil
}
