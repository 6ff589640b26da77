package coordinator

// AcquireInOrder acquires n items without deadlock, provided that all callers
// order their items the same way.
//
// try attempts the batch [first, end) without waiting and calls got for each
// item that it acquires. AcquireInOrder keeps the items before the first
// missing one, rolls back the rest and waits for the missing one, so it never
// waits while holding a later item. To waste few tries, the batch size then
// restarts at two and doubles after each complete batch.
//
// After an error or a panic, all items are rolled back.
func AcquireInOrder[T any](
	n int,
	try func(first, end int, got func(i int, t T)),
	wait func(i int) (T, error),
	rollBack func([]T),
) ([]T, error) {
	all, taken, completed := make([]T, n), make([]bool, n), false
	rollBackRange := func(first, end int) {
		var undo []T
		for i := first; i < end; i++ {
			if taken[i] {
				taken[i] = false
				undo = append(undo, all[i])
			}
		}
		if len(undo) > 0 {
			rollBack(undo)
		}
	}
	defer func() {
		if !completed {
			rollBackRange(0, n)
		}
	}()
	for next, batchSize := 0, maxConcurrent; next < n; {
		end := min(next+batchSize, n)
		if end-next > 1 {
			try(next, end, func(i int, t T) { all[i], taken[i] = t, true })
			for next < end && taken[next] {
				next++
			}
			if next == end {
				batchSize = min(2*batchSize, maxConcurrent)
				continue
			}
			rollBackRange(next, end)
		}
		got, err := wait(next)
		if err != nil {
			return nil, err
		}
		all[next], taken[next] = got, true
		next++
		batchSize = 2
	}
	completed = true
	return all, nil
}
