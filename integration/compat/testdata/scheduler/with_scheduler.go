package main

import "github.com/lock/lock/lockcron"

var newScheduler = lockcron.NewScheduler
