module github.com/lock/lock/addon

go 1.26.0
