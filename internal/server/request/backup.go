package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Backup serves the operations of package adminapi that have the names of its methods.
type Backup interface {
	ReadMetadata(context.Context, adminapi.ReadMetadataArguments) (adminapi.Chunk, error)
	DescribeLog(context.Context, adminapi.DescribeLogArguments) (adminapi.LogRange, error)
	ReadLog(context.Context, adminapi.ReadLogArguments) (adminapi.Chunk, error)
	PauseCommits(context.Context, struct{}) (adminapi.Pause, error)
	ResumeCommits(context.Context, adminapi.Pause) (struct{}, error)
	DescribeEnds(context.Context, adminapi.DescribeEndsArguments) (adminapi.Ends, error)
}
