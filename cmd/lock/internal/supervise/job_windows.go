package supervise

// ReapOrphans does nothing, because Windows has no zombies.
func ReapOrphans() (stop func()) { return func() {} }
