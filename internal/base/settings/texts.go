package settings

// textSetting describes a setting whose value is free text.
type textSetting struct {
	allowed string
	check   func(string) error
	field   func(*Values) *string
}

// texts holds those settings by name.
var texts = map[string]textSetting{
	connectionOverrides:     {connectionOverridesAllowed, checkConnectionOverrides, func(v *Values) *string { return &v.ConnectionOverrides }},
	deadLetterPrefixSetting: {topicNameAllowed, checkTopicPrefix, func(v *Values) *string { return &v.DeadLetterPrefix }},
	DeadLetterTopicSetting:  {"a topic name that does not start with two underscores", checkDeadLetterTopic, func(v *Values) *string { return &v.Share.DeadLetterTopic }},
	keyHeaderSetting:        {keyHeaderAllowed, checkKeyHeader, func(v *Values) *string { return &v.Keys.Header }},
	RetryTopicsSetting:      {topicListAllowed, checkTopicList, func(v *Values) *string { return &v.Share.RetryTopics }},
	superUsers:              {"principals such as User:alice", checkSuperUsers, func(v *Values) *string { return &v.SuperUsers }},
}

// putText marks a setting in texts as effective. Setting.set stores its value.
func putText(*Values, int64) {}

func checkConnectionOverrides(value string) error {
	if len(value) > valueBytesMax {
		return errTooLong
	}
	_, err := ParseConnectionOverrides(value)
	return err
}
