package mutants

// progressMutants show that each rule of progress can fail in the simulation.
var progressMutants = []Mutant{}
