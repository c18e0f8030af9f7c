CREATE TABLE cursors (account text PRIMARY KEY, epoch bigint NOT NULL, position int NOT NULL DEFAULT 0);
CREATE TABLE payments (account text NOT NULL, amount bigint NOT NULL);
CREATE TABLE balances (account text PRIMARY KEY, total bigint NOT NULL);
