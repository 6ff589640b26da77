module github.com/lock/lock/addon

go 1.27.0
