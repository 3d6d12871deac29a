\set ON_ERROR_STOP on

create table if not exists payments (id bigint generated always as identity primary key, order_id text not null, cents int not null);
create table if not exists order_totals (stream text primary key, cents bigint not null, sequence text collate "C" not null, last_offset bigint not null);

-- Unlike a slot's position, this survives a crash.
create table if not exists outbox_progress (slot text primary key, sequence text collate "C" not null);

-- pgoutput needs a publication. It has no tables, so only messages reach the relay.
select 'create publication outbox' where not exists (select from pg_publication where pubname = 'outbox') \gexec

-- Writer sequences begin with the slot's name. It has the time, because WAL positions can go back in a restored database.
select pg_create_logical_replication_slot('outbox_' || (extract(epoch from now()) * 1000)::bigint, 'pgoutput')
where not exists (select from pg_replication_slots where slot_name ~ '^outbox_\d+$' and database = current_database());
