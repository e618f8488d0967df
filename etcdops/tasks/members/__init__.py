"""Tasks that add, remove, replace and move members, and that transfer leadership.

The membership tasks plan from etcd's member list and the facts of each host, and update
config.yaml last. Running the same command again therefore completes an interrupted run.
A voter is a full member, as opposed to a learner.
"""
