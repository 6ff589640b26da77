module example.com/testdata

go 1.27.0
