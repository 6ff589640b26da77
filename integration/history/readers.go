package history

import "slices"

// checkReaders reports registers that changed under a valid reader, if the writer was
// valid too. A reader has no fence, so nothing stops a writer whose hold has ended.
func checkReaders(events []Event, byName map[string][]*grant, c *Conditions, r *Report) {
	type version struct {
		name  string
		value int64
	}
	seen := map[version][]Event{}
	for _, e := range events {
		if e.Kind == Changed {
			seen[version{e.Name, e.Value}] = append(seen[version{e.Name, e.Value}], e)
		}
	}
	for _, write := range events {
		if write.Kind != Write || write.Outcome != Accepted {
			continue
		}
		gs := byName[write.Name]
		for _, change := range seen[version{write.Name, write.Value}] {
			writer := holder(gs, write, func(g *grant) bool { return g.Fence == write.Fence })
			reader := holder(gs, change, func(g *grant) bool { return g.Grant == change.Grant })
			if writer != nil && reader != nil && !c.excused(writer, reader, max(writer.At, reader.At)) {
				r.violated("%s: worker %d wrote with fence %d while %s %d of worker %d was reading",
					write.Name, write.Worker, write.Fence, reader.noun(), reader.Grant, reader.Worker)
			}
		}
	}
}

// holder returns the matching grant that e's worker held at the time of e, or nil.
func holder(gs []*grant, e Event, match func(*grant) bool) *grant {
	i := slices.IndexFunc(gs, func(g *grant) bool {
		return g.Worker == e.Worker && g.At <= e.At && e.At < g.end && match(g)
	})
	if i < 0 {
		return nil
	}
	return gs[i]
}
