package group

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TopicsOf returns the topics that a join subscribes to or a fetch asks for, as far as their names are known.
func TopicsOf(req kmsg.Request, topics Topics) (names []string) {
	if join, ok := req.(*kmsg.JoinGroupRequest); ok {
		return joinTopics(join)
	}

	joins, _ := api.Joins(req)
	if !api.TraitsOf(req).Fetches && !joins {
		return nil
	}

	api.EachTopic(req, func(t api.Topic) {
		if t.Name == "" {
			t.Name, _ = topics.TopicName(t.ID)
		}
		if t.Name != "" {
			names = append(names, t.Name)
		}
	})
	return names
}

// UnnamedTopics returns the topics of a request for which only the id is known.
func UnnamedTopics(req kmsg.Request, topics Topics) (ids [][16]byte) {
	api.EachTopic(req, func(t api.Topic) {
		if _, known := topics.TopicName(t.ID); t.Name == "" && t.ID != [16]byte{} && !known {
			ids = append(ids, t.ID)
		}
	})
	return ids
}
